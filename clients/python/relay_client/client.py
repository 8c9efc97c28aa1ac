"""The client: a few calls, each with a deadline; safe to share between threads."""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

from relay.errors import PeerError
from relay.model.times import TimeUnit
from relay_client.calls.assets import AssetCalls
from relay_client.calls.bars import BarCalls
from relay_client.calls.books import BookCalls
from relay_client.calls.contracts import ContractCalls
from relay_client.calls.fetching import FetchCalls
from relay_client.calls.stored import StoredCalls
from relay_client.checks.api import BarChecks, DataChecks  # noqa: F401 - the first is a released alias
from relay_client.common.flow import run
from relay_client.common.settings import ClientSettings, Encoding, Idle, Transport
from relay_client.common.times import SpanLike, TimeLike
from relay_client.connection.context import ClientContext, open_context
from relay_client.events.stream import EventCalls
from relay_client.fetches.api import Fetches
from relay_client.live.core import Item
from relay_client.live.options import BUFFER_MAX, NumberKind, Order, Policy, SubscriptionPlan, TopicsLike, new_plan
from relay_client.live.subscription import Subscription
from relay_client.market_flows import check_tickers, find_symbols, read_statistics, read_symbol_history
from relay_client.recordings.api import Recordings
from relay_client.sql.query import OnShare, read_sql
from relay_client.stored.inventory import Inventory, read_inventory
from relay_client.stored.past_symbols import read_symbols_at
from relay_client.ticker_lists import expand_tickers, expand_topics
from relay_client.triggers.api import Triggers
from relay_client.values.relay_info import RelayInfo
from relay_client.values.statistics import ExchangeStatistics
from relay_client.values.symbols import SymbolList, SymbolState

if TYPE_CHECKING:
    from relay_client.sql.result import SqlResult

__all__ = ["SYMBOLS_MAX", "Client"]

SYMBOLS_MAX = 1_000


class Client(AssetCalls, BarCalls, BookCalls, ContractCalls, FetchCalls, StoredCalls, EventCalls):
    """A client of one relay.

    Use it as a context manager, or call :meth:`close`; a client that is garbage-collected closes itself. One background
    thread owns its sockets and reconnects by itself. It does not survive a fork. Every call raises ``SettingsError``
    for an invalid argument, and ``RetryableError`` while a service is unavailable.

    Args:
        host: the relay's host. Defaults to ``RELAY_CLIENT_HOST``, then the settings file, then 127.0.0.1.
        request_port, subscribe_port: the relay's ports, 5559 and 5558 by default.
        transport: for market data. ``auto`` tries shared memory, then UDP multicast, then ``tcp``. ``shm`` and ``udp``
            end subscriptions with an error if unavailable. ``Subscription.transport`` says which is in use.
        idle: how to wait on shared memory: ``sleep``, or ``spin``, which is quicker and keeps a processor busy.
        encoding: ``protobuf`` or ``sbe``, for shared memory. Both give the same values.
        settings: all other settings; by default read from the environment and the settings file.
        config_file: TOML file with a table ``[client]``; by default the one named by ``RELAY_CONFIG``.
        key: key file, for a relay with keys; by default ``RELAY_CLIENT_KEY`` or ``~/.config/market-relay/client.key``.
    """

    def __init__(
        self,
        host: str | None = None,
        *,
        request_port: int | None = None,
        subscribe_port: int | None = None,
        transport: Transport | None = None,
        idle: Idle | None = None,
        encoding: Encoding | None = None,
        settings: ClientSettings | None = None,
        config_file: Path | None = None,
        key: Path | str | None = None,
    ) -> None:
        self._context = open_context(
            host,
            request_port,
            subscribe_port,
            transport=transport,
            idle=idle,
            encoding=encoding,
            settings=settings,
            config_file=config_file,
            key=key,
        )
        # Also runs at interpreter exit, so that a program that forgets to close still ends.
        self._finalizer = weakref.finalize(self, ClientContext.close, self._context)

    @property
    def client_id(self) -> str:
        """UUID of this client; its notifications come on ``RESPONSE:{client_id}``."""
        return self._context.session.client_id

    @property
    def triggers(self) -> Triggers:
        """Triggers: ``register``, ``cancel``, ``list``, and ``events`` for their firings."""
        return Triggers(self, self._context)

    @property
    def checks(self) -> DataChecks:
        """Read-only checks of stored data: ``verify``, ``disagreements``, ``premature`` and ``unproven``."""
        return DataChecks(self, self._context)

    @property
    def recordings(self) -> Recordings:
        """Standing recordings: ``add``, ``list``, ``remove`` and ``completeness``."""
        return Recordings(self, self._context)

    @property
    def fetches(self) -> Fetches:
        """The running and waiting fetches: ``list`` and ``cancel``."""
        return Fetches(self, self._context)

    def inventory(
        self,
        tickers: str | Iterable[str] = "*",
        *,
        kind: str | None = None,
        since: TimeLike | None = None,
        timeout: float | None = None,
    ) -> Inventory:
        """Return what is stored: range, rows, bytes and completeness of each ticker, kind and period.

        It opens every matching file, so narrow it on a large archive.

        Args:
            tickers: a ticker, a pattern such as ``*/USDT.BINANCE``, an asset, or a list of them.
            kind: only this data kind, or ``"ohlc"`` for bars.
            since: only what lies at or after this time.
        """
        return run(read_inventory(self._context, tickers, kind=kind, since=since, timeout_s=timeout), timeout)

    def symbols(
        self,
        text: str = "",
        *,
        ticker: str = "",
        exchange: str = "",
        refresh: bool = False,
        contracts: bool = False,
        limit: int = SYMBOLS_MAX,
        timeout: float | None = None,
        at: TimeLike | None = None,
        unit: TimeUnit | None = None,
    ) -> SymbolList:
        """Return the markets that match, ascending by ticker. The list is empty if none does.

        Args:
            text, ticker, exchange: a part of the ticker, the exact ticker, the exact exchange.
            refresh: ask the exchange again first.
            contracts: list perpetuals and futures too. A ticker, or a colon in ``text``, implies it.
            limit, timeout: the maximum number of markets, and seconds to wait (default ``request_timeout_seconds``).
            at, unit: a past time, as in :meth:`history`. Each market is returned as it was listed then, also one that
                was delisted since. The result's ``known_from_ns`` says how far back the stored lists reach.

        Raises:
            PeerError: UNKNOWN_EXCHANGE; NO_DATA if ``at`` lies before every stored list.
            RetryableError: a service is unavailable, or the exchange's list did not come in time.
        """
        read = find_symbols if at is None else partial(read_symbols_at, at=at, unit=unit)
        return run(
            read(
                self._context,
                contracts=contracts,
                ticker=ticker,
                exchange=exchange,
                text=text,
                refresh=refresh,
                limit=limit,
                timeout_s=timeout,
            ),
            timeout,
        )

    def tickers(
        self, patterns: str | Iterable[str], *, kind: str | None = None, timeout: float | None = None
    ) -> list[str]:
        """Expand a pattern such as ``*/USDT.BINANCE``, an asset such as ``ADA``, or a list of names into tickers.

        Args:
            kind: match what is stored of this data kind, or of ``"ohlc"``, instead of the markets that trade.

        Raises:
            PeerError: UNKNOWN_SYMBOL; a pattern matches nothing.
        """
        return run(expand_tickers(self._context, patterns, kind=kind, timeout_s=timeout), timeout)

    def sql(
        self,
        query: str,
        parameters: Sequence[object] | Mapping[str, object] | None = None,
        *,
        tickers: str | Iterable[str] = "*",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        timeout: float | None = None,
        on_progress: OnShare | None = None,
        after_end: bool = False,
    ) -> SqlResult:
        """Run a DuckDB query on the tables ``ohlc``, ``ticks`` and those of other data kinds. Nothing is fetched.

        It runs in this process, and reads only the columns that it names. Conditions on ``ticker``,
        ``period_seconds`` and the time in the ``WHERE`` of a single table limit the rows that are read. The table
        ``missing`` lists the time that is not stored, and ``grades`` all time by its grade.

        The result is a ``pyarrow.Table`` that also has ``to_df`` and the other conversions.

        Args:
            parameters: values for ``?`` or ``$name``.
            tickers, start, end, last: as in :meth:`history`. They limit every table, also in a join.
            timeout: seconds after which the query is stopped with a ``RetryableError``; no limit by default.
            on_progress: called four times a second with the share that is done, or None while that is unknown.
            after_end: as in :meth:`history` and :meth:`funding`.
        """
        limits: dict[str, Any] = {"tickers": tickers, "start": start, "end": end, "last": last, "after_end": after_end}
        return run(read_sql(self._context, query, parameters, **limits, on_progress=on_progress, timeout_s=timeout))

    def symbol_history(self, ticker: str, *, timeout: float | None = None) -> list[SymbolState]:
        """Return how a market's listing has changed over time."""
        return run(read_symbol_history(self._context, ticker, timeout_s=timeout), timeout)

    def statistics(self, exchange: str, *, contracts: bool = False, timeout: float | None = None) -> ExchangeStatistics:
        """Return the 24 h statistics of an exchange's spot markets, and on request of its contracts."""
        return run(read_statistics(self._context, exchange, contracts=contracts, timeout_s=timeout), timeout)

    def subscribe(
        self,
        topics: TopicsLike,
        *,
        start: TimeLike | None = None,
        order: Order = "arrival",
        numbers: NumberKind = "decimal",
        buffer_max: int = BUFFER_MAX,
        policy: Policy = "drop_oldest",
        conflate: bool = False,
        repair: bool = True,
        timeout: float | None = None,
        warmup: int | None = None,
        of: type[Item] | None = None,
    ) -> Subscription[Item]:
        """Subscribe to live data. With ``start`` or ``warmup``, past data comes first.

        Iterating yields data; losses, repairs, gaps and states come from :meth:`Subscription.events`. Each trade comes
        once. Lost trades are repaired from the log (``tick.repaired``), or reported as a ``Loss``.

        Args:
            topics: one or more of ``TICKER`` (its ticks), ``TICKER|tick``, ``TICKER|ohlc:1m``, ``TICKER|gap``,
                ``TICKER|quote``, ``TICKER|book``, ``TICKER|depth:10:100``, ``EXCHANGE|ticker24h``. A pattern such as
                ``*/USDT.BINANCE`` stands for the markets that trade now.
            of: the class of all items, such as ``Tick``, ``Bar`` or ``Quote``, for editors and type checkers. A topic
                that yields another is refused.
            start: ticks and bars since this time come first, given as for :meth:`history`.
            warmup: instead of ``start``, the bars of this many closed periods come first.
            order: ``arrival`` delivers at once, so repaired and backfilled ticks follow later ones. ``strict`` delivers
                by trade id, and waits up to ``order_wait_ms`` for a missing trade before a ``Skipped`` event.
            numbers: ``decimal``, or ``scaled`` integers with their decimals.
            buffer_max: how many items are buffered for a slow reader.
            policy: for a full buffer: ``drop_oldest`` or ``drop_newest``, with an ``Overrun`` event, or ``raise``.
            conflate: keep only the newest tick or bar of each topic; nothing is repaired then.
            repair: fetch lost messages from the log.
            timeout: seconds for the check that the tickers are known, by default ``request_timeout_seconds``.

        Raises:
            SettingsError: an argument is wrong.
            PeerError: UNKNOWN_SYMBOL or UNKNOWN_EXCHANGE, if no ticker is listed; otherwise see
                ``Subscription.unknown``.
            RetryableError: the gateway or the manager is unavailable.
        """
        plan = new_plan(
            run(expand_topics(self._context, topics, timeout_s=timeout), timeout),
            start=start,
            order=order,
            numbers=numbers,
            buffer_max=buffer_max,
            policy=policy,
            conflate=conflate,
            repair=repair,
            settings=self._context.settings,
            warmup=warmup,
            of=of,
        )
        unknown = self._check_tickers(plan, timeout)
        return Subscription(self._context.session, plan, self._check_tickers, unknown, self._context)

    def _check_tickers(self, plan: SubscriptionPlan, timeout: float | None) -> dict[str, PeerError]:
        return run(
            check_tickers(self._context, plan.tickers, exchanges=plan.exchanges, kinds=plan.kinds, timeout_s=timeout),
            timeout,
        )

    def probe(self, *, timeout: float | None = None) -> RelayInfo:
        """Ask the relay about itself; raises ``RetryableError`` if it does not answer."""
        return run(self._context.probe(timeout_s=timeout), timeout)

    def counters(self) -> Mapping[str, int]:
        """Return this client's counters, such as reconnects and rejected messages."""
        return self._context.session.counters.snapshot()

    def close(self) -> None:
        """Close the sockets and stop the thread. Safe to repeat."""
        self._finalizer()

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
