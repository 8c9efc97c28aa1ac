"""Which proxy a connection takes; the rule of httpx, for the libraries that do not read the environment."""

from __future__ import annotations

from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

__all__ = ["proxy_for"]


def proxy_for(url: str, configured: str = "") -> str | None:
    """Return the configured proxy, else that of HTTPS_PROXY, HTTP_PROXY or ALL_PROXY unless NO_PROXY exempts it."""
    if configured:
        return configured
    parts, proxies = urlsplit(url), getproxies()
    proxy = proxies.get("https" if parts.scheme in ("https", "wss") else "http") or proxies.get("all")
    if not proxy or proxy_bypass(parts.netloc) or proxy_bypass(parts.hostname or ""):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"
