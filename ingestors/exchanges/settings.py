"""An exchange's own settings, and the choice between its real hosts and the simulation."""

from __future__ import annotations

import ipaddress
import tempfile
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Literal, Self, TypeVar
from urllib.parse import urlsplit

from pydantic import BaseModel, ConfigDict

from relay.model.settling import SLOWEST_SETTLING, SettlingTimes

__all__ = ["BookChannel", "ExchangeConfig", "ExchangeSettings", "SettingsT"]

BookChannel = Literal["standard", "fast"]
"""The setting ``book_channel`` of an exchange that has a finer channel for its books."""


class ExchangeSettings(BaseModel):
    """Base of the table ``[ingestor.exchange.NAME]``. It has one URL setting for each host."""

    model_config = ConfigDict(frozen=True, extra="forbid", use_attribute_docstrings=True)

    simulated_paths: ClassVar[Mapping[str, str]] = {}
    """The simulation's path for each URL setting. A host without an entry has no stand-in."""

    def with_public_data(self, names: Collection[str]) -> Self:  # noqa: ARG002 - for exchanges that have some
        """Return these settings with the hosts that ``ingestor.public_data`` switches on, where no URL is set."""
        return self

    def url_of(self, key: str) -> str:
        """Return the URL that a setting means."""
        return getattr(self, key) or ""


SettingsT = TypeVar("SettingsT", bound=ExchangeSettings)


@dataclass(frozen=True)
class ExchangeConfig[SettingsT: ExchangeSettings]:
    """The ingestor's settings as they apply to one exchange."""

    name: str
    own: SettingsT
    settling: SettlingTimes = SLOWEST_SETTLING
    simulation_url: str = ""
    proxy_url: str = field(default="", repr=False)
    timeout_seconds: int = 15
    download_folder: Path = field(default_factory=lambda: Path(tempfile.gettempdir()))
    public_data: Collection[str] = ()

    def archive_url(self, key: str, switch: str) -> str:
        """Return the URL of an archive if it is set, or if ``public_data`` has the switch; otherwise an empty text."""
        is_on = key in self.own.model_fields_set or switch in self.public_data
        return self.url(key).rstrip("/") if is_on and getattr(self.own, key) else ""

    def url(self, key: str) -> str:
        """Return the URL of a host by its setting. Adapters take every URL from here.

        With a simulation, every URL except a loopback one is redirected to it, so that no request reaches a real
        exchange.
        """
        url = self.own.url_of(key)
        if not self.simulation_url or _is_loopback(url):
            return url
        root = self.simulation_url.rstrip("/")
        path = self.own.simulated_paths.get(key, f"/{self.name.lower()}")
        is_socket = "socket" in key or str(type(self.own).model_fields[key].default).startswith("ws")
        return (root.replace("http", "ws", 1) if is_socket else root) + path

    def setting(self, key: str) -> str:
        """Return a setting's name below ``[ingestor]``, for messages."""
        return f"exchange.{self.name.lower()}.{key}"


def _is_loopback(url: str) -> bool:
    try:
        host = urlsplit(url).hostname or ""
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
