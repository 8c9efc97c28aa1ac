"""Checks the route to a host: the proxy, each address, and the certificate's issuer."""

from __future__ import annotations

import asyncio
import os
import socket
from typing import NamedTuple
from urllib.parse import urlsplit

import httpx

from ingestors.doctor.findings import FindingStatus, ok, remedy_of, warning, wrong
from ingestors.engine.outcomes import CallOutcome, OutcomeKind, blocked, http_date_ns
from ingestors.exchanges.http import transport_for
from ingestors.exchanges.network import USER_AGENT
from ingestors.exchanges.proxy import proxy_for
from ingestors.feeds.live_socket import LiveSocket, SocketBounds, open_socket

__all__ = ["NetworkPath", "handshake", "judge_route", "probe_network_path"]

_TRACE_SECONDS = 4
_NETWORK = "correct the URL, or let this machine reach the host; docs/exchanges.md describes proxies and certificates"


class NetworkPath(NamedTuple):
    """A description of the route to a host. ``date_ns`` is the host's time from its Date header."""

    text: str
    has_dead_address: bool = False
    date_ns: int | None = None


class _NullSocketOwner:
    """Ignores the events of a socket that is opened only to test the handshake."""

    def socket_opened(self, number: int, socket: LiveSocket) -> None: ...
    def socket_messages(self, number: int, messages: list[bytes], received_ns: int) -> None: ...
    def socket_alive(self, number: int, received_ns: int) -> None: ...
    def socket_pong(self, number: int, ping_number: int, received_ns: int) -> None: ...
    def socket_ended(self, number: int, text: str) -> None: ...


async def probe_network_path(url: str, proxy_url: str) -> NetworkPath:
    """Try each address of a URL's host or proxy, and read the certificate. The result is only informative."""
    parts = urlsplit(url)
    proxy = proxy_for(url, proxy_url)
    origin = f"{parts.scheme.replace('ws', 'http')}://{parts.netloc.rpartition('@')[2]}"
    addresses, (issuer, date_ns) = await asyncio.gather(
        _connect_errors_by_address(proxy or origin), _fetch_cert_issuer_and_date(origin, proxy_url)
    )
    way = f"through the proxy {urlsplit(proxy).netloc.rpartition('@')[2]}" if proxy else "without a proxy"
    tried = ", ".join(f"{address} {fault or 'answers'}" for address, fault in addresses.items())
    return NetworkPath(f"{parts.hostname} {way} ({tried or 'no address'}){issuer}", any(addresses.values()), date_ns)


async def handshake(
    url: str, *, headers: dict[str, str], proxy_url: str, setting: str, now_ns: int
) -> CallOutcome | None:
    """Open a socket as a feed does, and close it; None when that worked."""
    bounds = SocketBounds()
    opened = LiveSocket(0, _NullSocketOwner(), wall_ns=lambda: now_ns, bounds=bounds)
    try:
        outcome = await open_socket(opened, url, wall_ns=now_ns, bounds=bounds, headers=headers, proxy_url=proxy_url)
    finally:
        opened.close()
        await opened.closed()
    if outcome is not None and outcome.kind is OutcomeKind.BLOCKED:
        return blocked(outcome, host=urlsplit(url).hostname or "", setting=setting)
    return outcome


def judge_route(route: NetworkPath, failure: CallOutcome | None, *, fallback_reason: str = "") -> FindingStatus:
    """Return the verdict on a route, given how the adapter's own call ended."""
    if failure is not None:
        is_refusal = failure.kind not in (OutcomeKind.TRANSIENT, OutcomeKind.UNKNOWN, OutcomeKind.BAD_SYMBOL)
        return wrong(f"{route.text}; {failure.message}", remedy_of(failure.code) if is_refusal else _NETWORK)
    if fallback_reason:
        text = f"{route.text}; the fallback host is used instead: {fallback_reason}"
        return warning(text, "use a proxy if long gaps must be filled: the fallback host may lack old trades")
    if route.has_dead_address:
        return warning(route.text, "none is needed, as the other addresses are used; IPv6 may be broken here")
    return ok(route.text)


async def _connect_errors_by_address(url: str) -> dict[str, str]:
    """Return why each address cannot be connected; empty where it can."""
    parts = urlsplit(url)
    loop = asyncio.get_running_loop()
    port = parts.port or (443 if parts.scheme == "https" else 80)

    async def fault(address: str) -> str:
        try:
            async with asyncio.timeout(_TRACE_SECONDS):
                transport, _ = await loop.create_connection(asyncio.Protocol, address, port)
        except OSError as error:
            return os.strerror(error.errno).lower() if error.errno else "timed out"
        transport.close()
        return ""

    try:
        async with asyncio.timeout(_TRACE_SECONDS):
            found = await loop.getaddrinfo(parts.hostname, port, type=socket.SOCK_STREAM)
    except OSError:
        return {}
    addresses = list(dict.fromkeys(str(one[4][0]) for one in found))
    return dict(zip(addresses, await asyncio.gather(*map(fault, addresses)), strict=True))


async def _fetch_cert_issuer_and_date(origin: str, proxy_url: str) -> tuple[str, int | None]:
    http = httpx.AsyncClient(transport=transport_for(origin, proxy_url), headers={"User-Agent": USER_AGENT})
    try:
        async with http, asyncio.timeout(_TRACE_SECONDS), http.stream("HEAD", origin) as response:
            date_ns = http_date_ns(response.headers.get("date", ""))
            tls = response.extensions["network_stream"].get_extra_info("ssl_object")
            if tls is None or origin.startswith("http:"):
                return ", without TLS", date_ns
            names = dict(pair for part in tls.getpeercert()["issuer"] for pair in part)
    except httpx.HTTPError, OSError:
        return "", None
    issuer = " ".join(filter(None, map(names.get, ("organizationName", "commonName"))))
    return f", certificate issued by {issuer}", date_ns
