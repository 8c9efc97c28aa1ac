"""SASL and TLS towards the event log, for librdkafka and for Spark's Java client."""

from __future__ import annotations

from typing import Literal, Self

from pydantic import FilePath, SecretStr, model_validator

from relay.access.redaction import remember_secret
from relay.config.parts import PartSettings
from relay.errors import SettingsError

__all__ = ["LogClientSettings"]


class LogClientSettings(PartSettings):
    """Settings of every process that connects to the event log."""

    log_security_protocol: Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"] = "PLAINTEXT"
    """Kafka's ``security.protocol``."""
    log_sasl_mechanism: Literal["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"] = "SCRAM-SHA-512"
    """Kafka's ``sasl.mechanism``."""
    log_user: str = ""
    """SASL user name; empty: the login in this process's key file."""
    log_password: SecretStr = SecretStr("")
    """Password of ``log_user``."""
    log_ca_file: FilePath | None = None
    """PEM certificates that the brokers are verified against; default: the system's."""
    log_certificate_file: FilePath | None = None
    """For mutual TLS: one PEM file with the certificate chain and its unencrypted PKCS #8 key."""

    @model_validator(mode="after")
    def _check_protocol(self) -> Self:
        protocol = self.log_security_protocol
        if self.log_user and "SASL" not in protocol:
            raise ValueError(f"log_user needs the log_security_protocol SASL_SSL or SASL_PLAINTEXT, got {protocol}")
        if (self.log_ca_file or self.log_certificate_file) and "SSL" not in protocol:
            raise ValueError(f"certificates need the log_security_protocol SASL_SSL or SSL, got {protocol}")
        return self

    def log_options(self) -> dict[str, str]:
        """Return librdkafka's options."""
        options = self._common_options()
        if "sasl.mechanism" in options:
            options["sasl.username"], options["sasl.password"] = self._credentials()
        if "SSL" in self.log_security_protocol:
            options["ssl.ca.location"] = str(self.log_ca_file or "probe")
        if self.log_certificate_file:
            options["ssl.certificate.location"] = options["ssl.key.location"] = str(self.log_certificate_file)
        return options

    def spark_log_options(self) -> dict[str, str]:
        """Return the options of Spark's Kafka source."""
        options = self._common_options()
        if "sasl.mechanism" in options:
            module = "plain.PlainLoginModule" if self.log_sasl_mechanism == "PLAIN" else "scram.ScramLoginModule"
            escapes = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r"})
            user, password = (text.translate(escapes) for text in self._credentials())
            remember_secret(password)
            options["sasl.jaas.config"] = (
                f'org.apache.kafka.common.security.{module} required username="{user}" password="{password}";'
            )
        if self.log_ca_file:
            # Pass the certificates as text, so that executors on other machines need no copy of the file.
            options |= {"ssl.truststore.type": "PEM", "ssl.truststore.certificates": self.log_ca_file.read_text()}
        if self.log_certificate_file:
            options |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(self.log_certificate_file.resolve())}
        return {f"kafka.{name}": value for name, value in options.items()}

    def _common_options(self) -> dict[str, str]:
        options: dict[str, str] = {"security.protocol": self.log_security_protocol}
        if "SASL" in self.log_security_protocol:
            options["sasl.mechanism"] = self.log_sasl_mechanism
        if "SSL" in self.log_security_protocol:
            options["ssl.endpoint.identification.algorithm"] = "https"
        return options

    def _credentials(self) -> tuple[str, str]:
        key = None if self.log_user else self.own_key()
        user, password = (key.user, key.password) if key else (self.log_user, self.log_password.get_secret_value())
        if not (user and password):
            raise SettingsError(f"{self.log_security_protocol} needs log_user and log_password (or log_password_file)")
        return user, password
