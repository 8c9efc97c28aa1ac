"""The server's certificate."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from relay.access.files import write_private
from relay.errors import SettingsError
from relay.logserver.settings import EventLogSettings

__all__ = ["load_certificate", "write_self_signed"]


def load_certificate(settings: EventLogSettings) -> ssl.SSLContext | None:
    """Return the configured certificate, creating it first if it is to be self-signed."""
    certificate = settings.tls_certificate
    key = settings.tls_key
    if certificate is None or key is None:
        return None
    if settings.tls_self_signed and not certificate.exists() and not key.exists():
        write_self_signed(certificate, key, settings.server_names)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(certificate, key, password="")
    except OSError as error:
        raise SettingsError(
            f"expected a PEM certificate in {certificate} and its unencrypted key in {key}: {error}; "
            "--tls-self-signed creates both if neither exists"
        ) from error
    return context


def write_self_signed(certificate: Path, key: Path, names: tuple[str, ...]) -> None:
    """Write a key, and a certificate for the names that is valid for 825 days."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    def to_subject_alt_name(name: str) -> x509.GeneralName:
        try:
            return x509.IPAddress(ip_address(name))
        except ValueError:
            return x509.DNSName(name)

    private = ec.generate_private_key(ec.SECP256R1())
    now = datetime.now(UTC)
    subject = x509.Name.from_rfc4514_string("CN=relay eventlog")
    validity = (now - timedelta(1), now + timedelta(824))
    signed = (
        x509.CertificateBuilder(subject, subject, private.public_key(), x509.random_serial_number(), *validity)
        .add_extension(x509.SubjectAlternativeName(list(map(to_subject_alt_name, names))), critical=False)
        .sign(private, hashes.SHA256())
    )
    write_private(key, private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode())
    write_private(certificate, signed.public_bytes(Encoding.PEM).decode(), mode=0o644)
