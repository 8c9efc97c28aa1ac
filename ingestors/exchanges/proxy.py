"""Chooses the proxy for a connection, by one rule for REST, sockets and ccxt."""

from __future__ import annotations

from urllib.parse import quote, urlsplit
from urllib.request import getproxies, proxy_bypass

from relay.errors import SettingsError

__all__ = ["proxy_for", "unusable_proxy"]


def proxy_for(url: str, configured: str = "") -> str | None:
    """Return the configured proxy, else that of HTTPS_PROXY, HTTP_PROXY or ALL_PROXY unless NO_PROXY exempts it."""
    if configured:
        return _with_escaped_login(configured)
    parts = urlsplit(url)
    proxies = getproxies()
    proxy = proxies.get("https" if parts.scheme in ("https", "wss") else "http") or proxies.get("all")
    if not proxy or proxy_bypass(parts.netloc) or proxy_bypass(parts.hostname or ""):
        return None
    return _with_escaped_login(proxy if "://" in proxy else f"http://{proxy}")


def _with_escaped_login(proxy: str) -> str:
    """Escape the login. A ``/``, ``?`` or ``#`` in a password would make the login parse as the host, and be shown."""
    scheme, _, rest = proxy.partition("://")
    login, at, host = rest.rpartition("@")
    return f"{scheme}://{quote(login, safe=':%', errors='surrogateescape')}{at}{host}"


def unusable_proxy(proxy: str) -> SettingsError:
    """Return the error for an unusable proxy variable. It omits the URL, which may contain a password."""
    return SettingsError(
        f"expected http://HOST:PORT in HTTPS_PROXY, HTTP_PROXY or ALL_PROXY, got a {proxy.partition('://')[0]} proxy "
        "that cannot be used; set ingestor.proxy_url to an HTTP proxy, or add the exchange's host to NO_PROXY"
    )
