"""What changes about the platform when it has keys."""

from __future__ import annotations

from typing import Any

from relay.access.folder import KeysFolder
from relay.access.key_file import KeyFile
from relay.errors import SettingsError
from relay.observability.hosts import exposure_warning
from relay.supervisor.settings import UpSettings

__all__ = ["apply_keys", "log_logins", "open_keys", "status_token"]

_LOG_CLIENTS = ("manager", "ingestor", "job")
_CLIENT_ENDPOINTS = {"gateway": ("request_endpoint", "subscribe_endpoint", "events_endpoint"), "reader": ("endpoint",)}


def open_keys(settings: UpSettings) -> KeysFolder | None:
    """Return the platform's keys, if it has any, after checking that the addresses suit them."""
    keys = KeysFolder(settings.keys_path())
    if settings.keys_folder is None and not keys.path.exists():
        if settings.listen:
            raise SettingsError("--listen needs keys, or anyone could read and submit; run `relay keys init` first")
        return None
    keys.table()
    if exposure_warning(f"tcp://{settings.host}"):
        raise SettingsError(f"with keys, the internal ports stay on loopback; replace host by --listen {settings.host}")
    # Make the folder private, or every account on this machine could read the tables.
    settings.data_folder.chmod(0o700)
    return keys


def status_token(settings: UpSettings) -> str:
    """Return the token for the processes' status pages; empty without keys."""
    path = KeysFolder(settings.keys_path()).part_key_path("supervisor")
    return KeyFile.read(path).password if path.exists() else ""


def log_logins(keys: KeysFolder | None) -> dict[str, str]:
    """Return the passwords for the embedded Kafka by user; the first is the broker's own."""
    parts = ("supervisor", *_LOG_CLIENTS)
    return {part: KeyFile.read(keys.part_key_path(part)).password for part in parts} if keys else {}


def apply_keys(tables: dict[str, dict[str, Any]], settings: UpSettings, keys: KeysFolder | None) -> None:
    """Add keys, logins and the clients' address to the processes' settings. Only paths are added, no secrets."""
    client = tables["client"]
    if keys is None:
        client["key"] = "off"
        return
    for name in {*tables, "web"} - {"client"}:
        tables.setdefault(name, {})["keys_folder"] = str(keys.path)
    mechanism = "SCRAM-SHA-512" if "eventlog" in tables else "PLAIN"
    for name in _LOG_CLIENTS:
        tables[name] |= {"log_security_protocol": "SASL_PLAINTEXT", "log_sasl_mechanism": mechanism}
    tables["manager"]["cluster_secret_file"] = str(keys.cluster_secret_path)
    client["key"] = str(keys.root_key_path)
    if not settings.listen:
        return
    for name, endpoints in _CLIENT_ENDPOINTS.items():
        for endpoint in endpoints:
            tables[name][endpoint] = f"tcp://{settings.listen}:{tables[name][endpoint].rpartition(':')[2]}"
    # A client replaces the star by the host under which it knows the gateway.
    tables["gateway"]["readers"] = [f"tcp://*:{settings.ports.reader}"] if settings.reader else []
    if settings.listen != "0.0.0.0":  # noqa: S104 - compared, not bound
        client["host"] = settings.listen
