"""Live trades of any other exchange through ccxt's ``watch_trades``. ccxt owns the sockets and acknowledges nothing."""

from __future__ import annotations

import asyncio
import importlib
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any

from msgspec.structs import replace

from ingestors.engine.outcomes import OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.ccxt.errors import outcome_of
from ingestors.exchanges.ccxt.rest import CcxtAdapter, keep_numbers_as_text
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.spot import keep_to_spot
from ingestors.exchanges.channels import side_of
from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.network import trust_store
from ingestors.exchanges.numbers import decode_json, whole
from ingestors.exchanges.proxy import proxy_for
from ingestors.exchanges.trade_parsing import BAD, Scale, make_unnumbered, ticks_ns
from ingestors.feeds.engine.values import (
    BadMessage,
    Connected,
    Disconnected,
    LiveTrade,
    LostCause,
    Refused,
    SocketEvent,
    Trades,
)
from relay.errors import RelayError
from relay.protocol.backoff import backoff_ns
from relay.protocol.codes import ErrorCode

__all__ = ["CcxtStream"]

_ORIGIN = re.compile(r"^\w+://[^/?]*")
_CACHED_TRADES = 10_000
_RETRY_NS = 250_000_000
_RETRY_MAX_NS = 60_000_000_000
_UNSUPPORTED = {"NotSupported", "AuthenticationError", "BadSymbol"}


@dataclass
class _Watch:
    listing: Listing
    consumer: Callable[[SocketEvent], None]
    task: asyncio.Task[None] | None = None
    is_up: bool = False
    since_ns: int = 0
    alive_ns: int = 0
    fault: str = ""


@dataclass(frozen=True)
class _Redirected:
    """An aiohttp session whose WebSockets all connect to one URL."""

    session: Any
    url: str

    def ws_connect(self, _: str, **options: Any) -> Any:
        return self.session.ws_connect(self.url, **options)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.session, name)


class CcxtStream:
    """Implements :class:`~ingestors.exchanges.definition.TradeStream`. A ticker counts as up from its first trade."""

    lanes = None

    def __init__(self, context: AdapterContext[CcxtSettings], adapter: CcxtAdapter) -> None:
        self._config = context.config
        self._clock = context.clock
        self._adapter = adapter
        self._client: Any = None
        self._opening = asyncio.Lock()
        self._watches: dict[str, _Watch] = {}
        self._fallback_ids = count()

    def add(self, listing: Listing, consumer: Callable[[SocketEvent], None]) -> None:
        watch = self._watches[str(listing.ticker)] = _Watch(listing, consumer)
        watch.task = asyncio.get_running_loop().create_task(self._run(watch))

    def remove(self, ticker: str) -> None:
        """Remove a ticker. Not every exchange can unsubscribe, so its trades may arrive until the connection ends."""
        if (watch := self._watches.pop(ticker, None)) is not None and watch.task is not None:
            watch.task.cancel()

    def resubscribe(self, ticker: str) -> None:
        """Do nothing: trade feeds never resubscribe."""

    def alive_ns(self, ticker: str) -> int:
        watch = self._watches.get(ticker)
        return watch.alive_ns if watch and watch.is_up else 0

    def lag_ns(self, ticker: str) -> int:  # noqa: ARG002 - the port's signature
        return 0

    def fault(self, ticker: str) -> str:
        watch = self._watches.get(ticker)
        return "" if watch is None or watch.is_up else watch.fault or "waiting for the first trade"

    async def recent(self, listing: Listing) -> Sequence[LiveTrade]:
        """Return the newest trades by REST; none if one of them is invalid."""
        try:
            return self._read(await self._adapter.call("fetch_trades", listing.native_symbol), listing)
        except (*BAD, LookupError):
            return []

    async def close(self) -> None:
        for ticker in list(self._watches):
            self.remove(ticker)
        if self._client is not None:
            await self._client.close()

    async def _run(self, watch: _Watch) -> None:
        ticker = str(watch.listing.ticker)
        failures = 0
        watch.since_ns = self._clock.wall_ns()
        client = None
        while True:
            try:
                client = client or await self._get_or_open_client(watch.listing.native_symbol)
                self._deliver(watch, await client.watch_trades(watch.listing.native_symbol))
            except asyncio.CancelledError:
                # ccxt also cancels the waiters of a connection that it closes.
                if watch.task is None or watch.task.cancelling():
                    raise
                self._on_disconnected(watch, "the connection was closed")
            except Exception as error:  # noqa: BLE001 - ccxt's own tree, known only once it is imported
                outcome = outcome_of(error, self._config.name)
                text = outcome.message if outcome else f"{type(error).__name__}: {error}"
                is_blocked = outcome is not None and outcome.kind is OutcomeKind.BLOCKED
                if is_blocked or _UNSUPPORTED & {kind.__name__ for kind in type(error).__mro__}:
                    code = outcome.code if outcome and is_blocked else ErrorCode.UNKNOWN_EXCHANGE
                    watch.consumer(Refused(ticker, code, f"expected a live feed of {ticker}, got {text}"))
                    return
                self._on_disconnected(watch, text)
            else:
                failures = 0
                continue
            await self._clock.sleep_ns(backoff_ns(_RETRY_NS, failures, max_ns=_RETRY_MAX_NS))
            failures += 1

    def _deliver(self, watch: _Watch, rows: Sequence[Mapping[str, Any]]) -> None:
        ticker = str(watch.listing.ticker)
        watch.alive_ns = self._clock.wall_ns()
        try:
            trades = self._read(rows, watch.listing)
        except (*BAD, LookupError) as error:
            watch.fault = f"ccxt returned an invalid trade: {error}"
            watch.consumer(BadMessage(ticker, watch.fault))
            return
        if len(rows) >= _CACHED_TRADES:
            watch.consumer(BadMessage(ticker, f"ccxt keeps only {_CACHED_TRADES} trades for a slow reader"))
        if not watch.is_up:
            watch.is_up = True
            watch.fault = ""
            watch.consumer(Connected(ticker))
        # Some exchanges begin with past trades, and ccxt does not mark them.
        for is_past in (True, False):
            if part := [one for one in trades if (one.time_ns < watch.since_ns) == is_past]:
                watch.consumer(Trades(ticker, part, is_past))

    def _on_disconnected(self, watch: _Watch, text: str) -> None:
        watch.fault = text
        watch.since_ns = self._clock.wall_ns()
        if watch.is_up:
            watch.is_up = False
            watch.consumer(Disconnected(str(watch.listing.ticker), LostCause.DISCONNECT))

    def _read(self, rows: Iterable[Mapping[str, Any]], listing: Listing) -> list[LiveTrade]:
        """Read trades. Ids may be absent or shared, so a trade is identified by all of its fields."""
        scale = Scale.of(listing)
        received_ns = self._clock.wall_ns()
        seen = Counter[str]()
        trades = []
        for row in rows:
            trade = make_unnumbered(
                scale,
                str(row["id"] or f"#{next(self._fallback_ids)}"),
                ticks_ns(whole(row["timestamp"])),
                price=str(row["price"]),
                amount=str(row["amount"]),
                taker_buy=side_of(str(row["side"]), "buy", "sell"),
                received_ns=received_ns,
                exchange_id=str(row["id"] or ""),
            )
            seen[key := f"{trade.native_id} {trade.time_ns} {trade.price} {trade.amount}"] += 1
            trades.append(replace(trade, native_id=f"{key} {seen[key]}"))
        return sorted(trades, key=lambda trade: trade.time_ns)

    async def _get_or_open_client(self, symbol: str) -> Any:
        async with self._opening:
            if self._client is None:
                # Import on a thread: it takes seconds, and this event loop carries other exchanges' trades.
                module: Any = await asyncio.to_thread(importlib.import_module, "ccxt.pro")
                rest = self._adapter.client
                if rest.id not in module.exchanges:
                    raise module.NotSupported(f"ccxt has no WebSocket client for {rest.id}")
                self._client = self._configure_client(
                    getattr(module, rest.id)({"options": {"tradesLimit": _CACHED_TRADES}})
                )
                # Open the client explicitly: ccxt normally does that in `fetch`, which we have replaced. Some exchanges
                # need to request a token before their first socket.
                self._client.open()
            wanted = self._adapter.client.markets
            if symbol not in (self._client.markets or ()):
                await self._client.load_markets(True)
            loaded = self._client.markets
            if wanted and any(loaded.get(name, {}).get("id") != market["id"] for name, market in wanted.items()):
                # Give the socket client the REST adapter's market list. Its own list is newer or has duplicates, so the
                # two could resolve one symbol to different markets.
                self._client.set_markets(list(wanted.values()))
        return self._client

    def _configure_client(self, client: Any) -> Any:
        """Keep numbers as text, and give the client our URLs, proxy, certificate authorities and rate budget."""
        kind = type(client)
        base_url = self._config.url("socket_url").rstrip("/")
        keep_numbers_as_text(client)
        keep_to_spot(client)
        client.fetch = self._adapter.client.fetch
        client.ssl_context = trust_store()
        client.throttle = self._adapter.client.throttle

        def connection(url: str) -> Any:
            # ccxt finds a connection by its own URL, so only the address that is dialled may differ.
            socket = kind.client(client, url)
            if base_url and not url.startswith(base_url):
                url = base_url + _ORIGIN.sub("", url)
            socket.create_connection = lambda session: type(socket).create_connection(socket, _Redirected(session, url))
            socket.proxy = proxy_for(url, self._config.proxy_url)

            def on_frame(data: str | bytes) -> None:
                data = data.decode() if socket.decompressBinary and isinstance(data, bytes) else data
                is_json = isinstance(data, str) and data.startswith(("{", "["))
                try:
                    socket.on_message_callback(socket, decode_json(data) if is_json else data)
                except (ValueError, RelayError) as error:
                    for ticker, watch in list(self._watches.items()):
                        watch.consumer(BadMessage(ticker, f"unreadable message: {error}"))

            socket.handle_text_or_binary_message = on_frame
            return socket

        def ended(method: str) -> Callable[[Any, object], None]:
            def on_end(socket: Any, reason: object) -> None:
                # Report all tickers as disconnected: one that is not inside ``watch_trades`` right now would be
                # resubscribed silently.
                for watch in list(self._watches.values()):
                    self._on_disconnected(watch, f"a connection ended: {reason}")
                getattr(kind, method)(client, socket, reason)

            return on_end

        client.client = connection
        client.on_error = ended("on_error")
        client.on_close = ended("on_close")
        return client
