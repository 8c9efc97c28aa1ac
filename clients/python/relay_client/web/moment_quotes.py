"""Reads the quote at a given exchange time, even for a market whose quotes have only a time of receipt."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from relay.model.kinds.registry import QUOTE
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay_client.common.flow import Flow, call
from relay_client.connection.context import ClientContext
from relay_client.web.moments import NeighborTimes, RecentRows, read_recent

if TYPE_CHECKING:
    from relay.tables.read.exchange_clock import ExchangeClock
    from relay.tables.read.rows_before import Times

__all__ = ["QuoteReader"]

_CLOCKS_MAX = 8
_CLOCK_SECONDS = 300
"""How long an ``ExchangeClock`` is reused. It caches the hours that it has read, which may get more rows."""


class QuoteReader:
    """Reads the quote at an exchange time, converting times of receipt to the exchange's clock where needed.

    Without the conversion, the quote would be offset from the book and trades by the error of the host's clock. An
    ``ExchangeClock`` reads hours of trades, so those of the most recent markets are cached.
    """

    def __init__(self, context: ClientContext) -> None:
        self._context = context
        self._clocks: dict[str, tuple[float, ExchangeClock]] = {}

    def read(self, ticker: str, at_ns: int) -> Flow[RecentRows]:
        """Return the last quote. Its row has a ``clock``: ``exchange``, ``estimated``, or else ``receipt``."""
        self._clocks = {name: kept for name, kept in self._clocks.items() if kept[0] > time.monotonic()}
        stated = None
        if ticker not in self._clocks:
            stated = yield from self._read_last_quote(ticker, at_ns)
            if not _lacks_exchange_time(stated):
                return _with_clock(stated, "exchange")
        clock = yield from self._cached_exchange_clock(ticker)
        after_ns = yield from call(lambda: _convert_time(clock.to_receipt, at_ns + 1))
        if after_ns is not None:
            received = yield from self._read_last_quote(ticker, after_ns - 1)
            if _lacks_exchange_time(received) or not received.rows:
                return (yield from call(lambda: _convert_to_exchange_time(received, clock, at_ns)))
        stated = stated or (yield from self._read_last_quote(ticker, at_ns))
        return _with_clock(stated, "receipt" if _lacks_exchange_time(stated) else "exchange")

    def _read_last_quote(self, ticker: str, at_ns: int) -> Flow[RecentRows]:
        return self._context.read(lambda tables: read_recent(tables, QUOTE, ticker, at_ns, 1), timeout_s=None)

    def _cached_exchange_clock(self, ticker: str) -> Flow[ExchangeClock]:
        from relay_client.stored.quotes.exchange_times import exchange_clock

        reply = yield from self._context.fetch_probe_reply(timeout_s=None)
        if ticker not in self._clocks:
            if len(self._clocks) >= _CLOCKS_MAX:
                del self._clocks[next(iter(self._clocks))]
            self._clocks[ticker] = time.monotonic() + _CLOCK_SECONDS, exchange_clock(self._context, reply, ticker)
        return self._clocks[ticker][1]


def _lacks_exchange_time(recent: RecentRows) -> bool:
    return any(row["time_ns"] == row["received_ns"] for row in recent.rows)


def _with_clock(recent: RecentRows, clock: str) -> RecentRows:
    return replace(recent, rows=[row | {"clock": clock} for row in recent.rows])


def _convert_time(convert: Callable[[Times], Times], time_ns: int) -> int | None:
    import numpy as np

    from relay.tables.read.exchange_clock import UNKNOWN

    found = int(convert(np.array([time_ns]))[0])
    return None if found == UNKNOWN else found


def _convert_to_exchange_time(received: RecentRows, clock: ExchangeClock, at_ns: int) -> RecentRows:
    def estimated(time_ns: int) -> int:
        is_open_end = time_ns in (0, TIME_NS_MAX)
        return time_ns if is_open_end else _convert_time(clock.to_exchange, time_ns) or time_ns

    previous_ns = received.neighbors.previous_ns
    next_ns = received.neighbors.next_ns
    # Several quotes can get the same estimated time, but the previous and next time must differ from at_ns.
    neighbors = NeighborTimes(
        previous_ns and min(estimated(previous_ns), at_ns - 1), next_ns and max(estimated(next_ns), at_ns + 1)
    )
    rows = [row | {"time_ns": estimated(row["time_ns"]), "clock": "estimated"} for row in received.rows]
    missing = received.missing and Range(estimated(received.missing.start_ns), estimated(received.missing.end_ns))
    return RecentRows(rows, neighbors, missing, [])
