"""Settings of ``relay web``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, ClassVar, Self

from pydantic import Field, IPvAnyAddress, model_validator
from pydantic_settings import SettingsConfigDict

from relay.config.parts import PartSettings
from relay.model.tickers import BUILT_IN_EXCHANGES
from relay.observability.hosts import is_loopback

__all__ = ["WebSettings"]

_StatusUrl = Annotated[str, Field(pattern=r"^(https?://.+|tcp://[^/]+:[0-9]{1,5})$")]


class WebSettings(PartSettings):
    """TOML table ``[web]``, environment ``RELAY_WEB_…``. The relay's address comes from the ``[client]`` settings."""

    application: ClassVar[str] = "web"
    model_config = SettingsConfigDict(frozen=True, extra="forbid", env_prefix="RELAY_WEB_")

    address: str = Field("127.0.0.1", min_length=1, description="address to bind")
    port: int = Field(5500, ge=1, le=65_535, description="port to bind")
    hosts: tuple[str, ...] = Field((), description="host names that are accepted besides loopback and the address")
    tokens_file: Path | None = Field(None, description="without keys: file of access tokens, one per line, for a login")
    certificate_file: Path | None = Field(None, description="PEM certificate chain; turns TLS on")
    key_file: Path | None = Field(None, description="PEM private key, unless it is in the certificate file")
    behind_proxy: tuple[IPvAnyAddress, ...] = Field(
        (), description="addresses of the proxies that terminate TLS; other peers are refused"
    )
    trusted_network: bool = Field(
        False, description="bind beyond loopback without login or TLS, as in a container published on loopback"
    )
    cors_origins: tuple[Annotated[str, Field(pattern=r"^https?://[^/*]+$")], ...] = Field(
        (), description="exact origins of other sites that may call the API with a bearer token"
    )
    label: str = Field("", description="shown in the page's header, for example to mark a test system")
    exchanges: tuple[str, ...] = Field(BUILT_IN_EXCHANGES, min_length=1, description="exchanges that the page lists")
    status_urls: dict[str, _StatusUrl] = Field(
        default_factory=dict, description="for the system view: each process's status URL or tcp://HOST:PORT, by name"
    )
    data_folder: Path | None = Field(None, description="for the system view: the folder whose disk is shown")
    rows_max: int = Field(1_000_000, ge=1, description="most rows in an Arrow or Parquet response")
    text_rows_max: int = Field(100_000, ge=1, description="most rows in a JSON or CSV response")
    requests_max: int = Field(16, ge=1, description="most concurrent requests to one API endpoint")
    sockets_max: int = Field(500, ge=1, description="most WebSocket connections")
    topics_max: int = Field(1_000, ge=1, description="most distinct topics over all WebSocket connections")

    @property
    def is_https(self) -> bool:
        """Whether browsers connect with TLS."""
        return self.certificate_file is not None or bool(self.behind_proxy)

    @model_validator(mode="after")
    def _check_exposure(self) -> Self:
        is_local = self.address == "localhost" or is_loopback(self.address) or self.trusted_network
        if (self.behind_proxy or not is_local) and not ((self.tokens_file or self.keys_folder) and self.is_https):
            raise ValueError(
                f"expected a login and TLS, because other machines can reach {self.address}:{self.port}; set "
                "keys_folder or tokens_file, and either certificate_file or behind_proxy, or bind 127.0.0.1"
            )
        if self.tokens_file and self.keys_folder:
            raise ValueError("expected either tokens_file or keys_folder; with keys, use `relay keys token`")
        if self.cors_origins and not (self.tokens_file or self.keys_folder):
            raise ValueError("cors_origins needs a login; set keys_folder or tokens_file")
        if self.key_file and not self.certificate_file:
            raise ValueError("expected certificate_file together with key_file")
        return self
