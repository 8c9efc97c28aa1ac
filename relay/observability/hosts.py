"""Host names in HTTP headers, for the checks against DNS rebinding."""

from __future__ import annotations

from ipaddress import ip_address
from urllib.parse import urlsplit

__all__ = ["host_name", "is_loopback"]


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
