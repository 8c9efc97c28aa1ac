"""Settings of the reader."""

from __future__ import annotations

from typing import ClassVar, Literal

from pydantic import Field, SecretStr
from pydantic_settings import SettingsConfigDict

from relay.config.forms import Endpoint
from relay.config.parts import PartSettings
from relay.tables.settings import TableSettings, catalog_type_from_uri

__all__ = ["ReaderSettings"]


class ReaderSettings(PartSettings):
    """Reader settings: TOML table ``[reader]``, environment ``RELAY_READER_…``."""

    application: ClassVar[str] = "reader"
    model_config = SettingsConfigDict(env_prefix="RELAY_READER_")

    endpoint: Endpoint = "tcp://127.0.0.1:5562"
    """ROUTER for clients."""
    catalog_uri: SecretStr
    """Iceberg catalog; use an account that can only read."""
    catalog_name: str = "lake"
    """Name of the Iceberg catalog; the same for every process."""
    warehouse: str
    """Location of the tables."""
    catalog_properties: dict[str, SecretStr] = Field(default_factory=dict)
    """Further PyIceberg properties, such as object-store credentials."""
    page_rows: int = Field(default=250_000, ge=2, le=1_000_000)
    """Rows in one scan; the client fetches longer reads page by page."""
    scans_max: int = Field(default=2, ge=1, le=64)
    """Scans that run at once."""
    buffer_bytes_max: int = Field(default=192 * 1024 * 1024, ge=1)
    """No scan starts while this much is waiting to be sent."""
    status_hosts: tuple[str, ...] = ()
    """Further ``Host`` names that the status endpoint answers to when it is bound to loopback."""
    status_address: str = "127.0.0.1"
    """Address that the status endpoint binds."""
    status_port: int = Field(default=9562, ge=0, le=65_535)
    """Port of ``/health``, ``/status`` and ``/metrics``; 0 picks a free one."""
    log_level: Literal["DEBUG", "INFO", "WARNING", "ERROR"] = "INFO"
    """Lowest level that is logged."""

    def tables(self) -> TableSettings:
        """Return where the tables are."""
        uri = self.catalog_uri.get_secret_value()
        catalog_type_from_uri(uri)
        properties = {name: value.get_secret_value() for name, value in self.catalog_properties.items()}
        return TableSettings(uri, self.warehouse, self.catalog_name, properties)
