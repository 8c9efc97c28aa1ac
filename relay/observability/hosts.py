"""Host names in HTTP headers, for the checks against DNS rebinding."""

from __future__ import annotations

from ipaddress import ip_address
from urllib.parse import urlsplit

__all__ = ["exposure_warning", "host_name", "is_loopback"]


def host_name(authority: str) -> str:
    """Return the lower-case host of ``host[:port]``; empty if it is malformed."""
    try:
        parts = urlsplit(f"//{authority}")
    except ValueError:
        return ""
    return (parts.hostname or "").removesuffix(".") if parts.netloc == authority and "@" not in authority else ""


def is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False


def exposure_warning(endpoint: str) -> str:
    """Return why an endpoint should not be bound without keys; empty if only this machine reaches it."""
    scheme, _, authority = endpoint.partition("://")
    host = host_name(authority)
    if scheme in ("ipc", "inproc") or host in ("localhost", "lo") or is_loopback(host):
        return ""
    return (
        f"expected keys for {endpoint}, which other machines can reach: anyone there could use it. "
        "Run `relay keys init`, bind 127.0.0.1, or set RELAY_TRUSTED_NETWORK=true on a closed network"
    )
