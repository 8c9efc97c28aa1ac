"""Sends notices to Apprise URLs. A URL contains a password, so messages give only its number and scheme."""

from __future__ import annotations

import re
from collections.abc import Sequence

from relay.errors import SettingsError
from relay_client.common.extras import import_optional
from relay_client.notify.notices import Notice

__all__ = ["Destination", "urls_to_destinations"]

_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+]{0,19}(?=://)")


class Destination:
    """Sends notices to the service of one Apprise URL."""

    def __init__(self, url: str, number: int) -> None:
        apprise = import_optional("apprise", "notify")
        scheme = _SCHEME.match(url)
        self.name = f"URL {number} ({scheme[0] if scheme else 'no scheme'})"
        asset = apprise.AppriseAsset(app_id="Market Relay", app_desc="Market Relay", async_mode=False)
        service = apprise.Apprise.instantiate(url, asset=asset)
        if service is None:
            raise SettingsError(
                f"expected an Apprise URL such as tgram://TOKEN/CHAT or json://HOST/PATH, but {self.name} is none "
                "or lacks a part; see docs/notifications.md"
            )
        self._sender = apprise.Apprise(service, asset=asset)

    def send(self, notice: Notice) -> bool:
        """Send a notice, and return whether the service accepted it. Apprise escapes the text and logs failures."""
        kind = "warning" if notice.is_problem else "info"
        return bool(self._sender.notify(notice.body, notice.title, notify_type=kind, body_format="text"))


def urls_to_destinations(urls: Sequence[str]) -> list[Destination]:
    """Return a destination for each URL.

    Raises:
        SettingsError: there is none, or one cannot be read.
    """
    if not urls:
        raise SettingsError("expected at least one URL, got none; name it, or set RELAY_NOTIFY_URLS")
    return [Destination(url, number) for number, url in enumerate(dict.fromkeys(urls), 1)]
