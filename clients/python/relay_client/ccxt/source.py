"""Serves the requests of an attached ccxt object. Results are JSON values, and errors are named as in ccxt."""

from __future__ import annotations

import re
import time
from collections import Counter
from contextlib import suppress
from decimal import Decimal
from itertools import takewhile
from math import inf
from typing import Any

from relay.errors import AccessError, PeerError, RelayError, RetryableError, SettingsError
from relay.model.lives import OUTSIDE_LIFE
from relay.model.periods import DAY_NS, MILLISECOND_NS, MINUTE_NS, SECOND_NS, align_down_ns, align_up_ns
from relay.model.times import TIME_NS_MIN
from relay.protocol.codes import ErrorCode
from relay.tables.time_limits import time_left_s, time_limit, time_limit_s
from relay_client.ccxt.feeds import KEPT_ROWS, Feeds, WatchedTopic
from relay_client.ccxt.rows import candle_row, market_row, price_candle_row, statistics_row, trade_row
from relay_client.client import Client
from relay_client.common.fail_fast import failing_fast

__all__ = ["RelaySource"]

_ERRORS = {
    ErrorCode.UNKNOWN_SYMBOL: "BadSymbol",
    ErrorCode.INVALID_TICKER: "BadSymbol",
    ErrorCode.UNKNOWN_EXCHANGE: "NotSupported",
    ErrorCode.NOT_IMPLEMENTED: "NotSupported",
    ErrorCode.TIMEOUT: "RequestTimeout",
    ErrorCode.RATE_LIMITED: "RateLimitExceeded",
    ErrorCode.QUOTA: "RateLimitExceeded",
    ErrorCode.BANNED: "DDoSProtection",
    ErrorCode.MAINTENANCE: "OnMaintenance",
}
_FETCH_TIMEOUT_S = 120
"""The timeout of each fetch of a program that has left ccxt's timeout at its default.

Rows pass through the log and the tables, so that default would fail programs that work with the exchange.
"""
_CCXT_DEFAULT_TIMEOUT_S = 10
_FETCHING_CALLS = ("candles", "trades", "funding", "price_candles", "ticker_now")
_START_S = 30
_WATCH_WAIT_S = 1.0
_POLL_S = 0.1
_STATE_TIMEOUT_S = 3
"""How long to wait for a first quote or contract state before falling back to the exchange.

Some exchanges send a quote only when it changes.
"""
_CANDLE_SETTLES_NS = 2 * MINUTE_NS
_STATISTICS_AGE_NS = 5 * MINUTE_NS
_MARKETS_MAX = 100_000
_POLLS_BEFORE_FEED = 3


class RelaySource:
    """Serves the requests of attached ccxt objects through an SDK client. It is thread-safe."""

    def __init__(self, client: Client, *, accepts_simulated: bool) -> None:
        self._client = client
        self._accepts_simulated = accepts_simulated
        # Wait longer with simulated prices, because there is no exchange to fall back to.
        self._state_timeout_s = _START_S if accepts_simulated else _STATE_TIMEOUT_S
        self._feeds = Feeds(client)
        self._checked_exchanges: set[str] = set()
        self._polls: Counter[str] = Counter()

    def answer(self, question: dict[str, Any]) -> dict[str, Any]:
        """Return ``{"result": …}``, or ``{"error": NAME, "text": …}``."""
        asked = dict(question)
        call = asked.pop("call")
        exchange = asked.pop("exchange")
        timeout_s = asked.pop("timeout_s")
        try:
            now_ns = self.check(exchange, timeout_s=timeout_s)
            if call == "check":
                return {"result": now_ns // MILLISECOND_NS}
            if call == "markets":
                return {
                    "result": list(
                        map(market_row, self._client.symbols(exchange=exchange, contracts=True, limit=_MARKETS_MAX))
                    )
                }
            calls: dict[str, Any] = {
                "ticker": self._ticker,
                "candles": self._candles,
                "trades": self._trades,
                "book": self._book,
                "funding": self._funding,
                "price_candles": self._price_candles,
                "statistics": self._statistics,
                "ticker_now": self._ticker_now,
                "quote": self._quote,
                "derivative": self._derivative,
                "watch": self._watch,
            }
            is_limited = call in _FETCHING_CALLS and timeout_s != _CCXT_DEFAULT_TIMEOUT_S
            with failing_fast(), time_limit(timeout_s if is_limited else inf):
                return {"result": calls[call](now_ns, **asked)}
        except RelayError as error:
            return {"error": _error_name(error), "text": str(error)}

    def check(self, exchange: str = "", *, timeout_s: float) -> int:
        """Check that the relay can serve ``exchange``, and return the relay's time.

        This runs for every request, because the relay may have stopped or restarted with simulated prices.
        """
        info = self._client.probe(timeout=timeout_s)
        if info.is_simulated and not self._accepts_simulated:
            raise SettingsError(
                "expected real prices, but the relay's are simulated; start it with --live, or pass simulated=True "
                "(relay run --simulated), with which no order can be placed",
                code=ErrorCode.NOT_IMPLEMENTED,
            )
        if not info.manager_available:
            raise RetryableError("the relay's manager is unavailable")
        if exchange and exchange not in self._checked_exchanges:
            self._client.symbols(exchange=exchange, limit=1)
            self._checked_exchanges.add(exchange)
        return info.server_time_ns

    def _ticker(self, _: int, ticker: str, market_id: str) -> str:
        """Return the ticker of the spot market whose native symbol is ``market_id``, or else ``ticker`` itself."""
        exchange = ticker.rpartition(".")[2]
        found = self._client.symbols(exchange=exchange, text=market_id, limit=_MARKETS_MAX)
        same = [one for one in found if one.native_symbol == market_id and one.settle is None]
        if not same or any(one.ticker == ticker for one in same):
            return ticker
        return min(same, key=lambda one: one.alias_of is not None).ticker

    def _candles(
        self,
        now_ns: int,
        ticker: str,
        period: int,
        since: int | None,
        until: int | None,
        limit: int,
        *,
        skips_pauses: bool = False,
    ) -> list[Any]:
        """Return the rows of ``fetch_ohlcv``.

        With ``skips_pauses``, ``limit`` counts candles instead of periods: older candles make up for a trading halt.
        """
        running_ns = align_down_ns(now_ns, period)
        period_ns = period * SECOND_NS
        last_ns = running_ns if until is None else min(running_ns, align_down_ns(until * MILLISECOND_NS, period))
        start_ns = max(TIME_NS_MIN, last_ns - (limit - 1) * period_ns if since is None else since * MILLISECOND_NS)
        if start_ns > last_ns:
            return []
        is_recent = last_ns == running_ns and start_ns + limit * period_ns > running_ns
        live = self._live_candle(ticker, period, running_ns) if is_recent else None
        if live and align_up_ns(start_ns, period) == running_ns:
            return [live]
        is_running = last_ns == running_ns and live is None
        bars = self._client.history(
            ticker,
            start=start_ns,
            end=None if is_running else min(running_ns, last_ns + 1),
            unit="ns",
            period=period,
            limit=None if since is None else limit,
            running=is_running,
            timeout=_fetch_timeout_s(),
        )
        reach_ns = round(bars[-1].start.timestamp()) * SECOND_NS if len(bars) >= limit else running_ns
        has_hole = any(span.start_ns < reach_ns for span in bars.missing)
        if _is_failure(bars.warning) and (has_hole or "provisional" in bars.warning):
            raise RetryableError(f"candles of {ticker} are missing: {bars.warning}")
        rows = [*map(candle_row, bars), *([live] if live else [])]
        if skips_pauses and since is None and 0 < len(rows) < limit and not bars.warning:
            rows[:0] = self._candles_before(now_ns, ticker, period, start_ns, limit)
        if live:
            # Read the current candle again, since it may have changed while the closed ones were fetched.
            rows[-1] = self._live_candle(ticker, period, running_ns) or live
        return rows[-limit:] if since is None else rows[:limit]

    def _candles_before(self, now_ns: int, ticker: str, period: int, end_ns: int, count: int) -> list[Any]:
        """Return the candles of the ``count`` periods before ``end_ns``."""
        since = (end_ns - count * period * SECOND_NS) // MILLISECOND_NS
        return self._candles(now_ns, ticker, period, since, end_ns // MILLISECOND_NS - 1, count)

    def _live_candle(self, ticker: str, period: int, start_ns: int) -> list[Any] | None:
        """Return the current candle from live trades, if none is missing. The feed starts only after repeated polls."""
        self._polls[ticker] += 1
        if self._polls[ticker] > _POLLS_BEFORE_FEED:
            with suppress(RelayError):
                feed = self._feeds.get(f"{ticker}|tick", timeout_s=_START_S)
                with self._feeds.changed:
                    candle = feed.running.get(period, start_ns)
                    return candle if feed.is_current(_START_S) else None
        return None

    def _trades(
        self, now_ns: int, ticker: str, since: int | None, until: int | None, limit: int, first_id: int | None = None
    ) -> list[Any]:
        """Return the rows of ``fetch_trades``. In the millisecond ``since``, ids below ``first_id`` are skipped."""
        end_ns = now_ns if until is None else min(now_ns, (until + 1) * MILLISECOND_NS)
        if since is None:
            return (
                self._newest_trades(ticker, limit)
                if end_ns == now_ns
                else self._trades_before(ticker, end_ns, limit)[0][-limit:]
            )
        rows: list[Any] = []
        start_ns = max(TIME_NS_MIN, since * MILLISECOND_NS)
        step_ns = MINUTE_NS
        end_ns = min(end_ns, start_ns + DAY_NS)
        if first_id is not None and start_ns < end_ns:
            same_time = self._stored_trades(ticker, start_ns, start_ns + MILLISECOND_NS, None)
            rows = [row for row in same_time if int(row[1]) >= first_id][:limit]
            start_ns += MILLISECOND_NS
        while len(rows) < limit and start_ns < end_ns:
            # Fetch whole minutes, so that the start of the next page is already stored.
            stop_ns = min(align_down_ns(start_ns + step_ns, 60), end_ns)
            rows += self._stored_trades(ticker, start_ns, stop_ns, limit - len(rows))
            start_ns = stop_ns
            step_ns = _next_fetch_span_ns(step_ns, len(rows), limit)
        return rows

    def _newest_trades(self, ticker: str, limit: int) -> list[Any]:
        """Return the newest trades. After one fetch, the live feed updates them without requests to the exchange."""
        feed = self._wait_until_current(f"{ticker}|tick")
        limit = min(limit, KEPT_ROWS)
        with self._feeds.changed:
            known_ns = feed.complete_from_ns
            losses = feed.losses
            count = sum(row[0] * MILLISECOND_NS >= known_ns for row in feed.trades.values()) if known_ns else 0
        now_ns = self._client.probe().server_time_ns
        if known_ns is None or (count < limit and known_ns > now_ns - DAY_NS):
            rows, known_ns = self._trades_before(ticker, known_ns or now_ns, limit - count)
            with self._feeds.changed:
                feed.complete_from_ns = known_ns if feed.losses == losses else None
                feed.add_trades(rows)
        with self._feeds.changed:
            feed.is_current(0)
            return [row for row in feed.sorted_trades() if row[0] >= known_ns // MILLISECOND_NS][-limit:]

    def _trades_before(self, ticker: str, end_ns: int, limit: int) -> tuple[list[Any], int]:
        """Read backwards from ``end_ns`` until ``limit`` trades are found or a day has been read.

        Return the trades and the start of the range that was read.
        """
        rows: list[Any] = []
        start_ns = end_ns
        step_ns = MINUTE_NS
        while len(rows) < limit and start_ns > end_ns - DAY_NS:
            # Fetch whole minutes, so that several programs request the same ranges.
            first_ns = align_down_ns(max(start_ns - step_ns, end_ns - DAY_NS), 60)
            rows[:0] = self._stored_trades(ticker, first_ns, start_ns, None)
            start_ns = first_ns
            step_ns = _next_fetch_span_ns(end_ns - first_ns, len(rows), limit)
        return rows, start_ns

    def _stored_trades(self, ticker: str, start_ns: int, end_ns: int, limit: int | None) -> list[Any]:
        found = self._client.ticks(
            ticker, start=start_ns, end=end_ns, unit="ns", limit=limit, fetch=True, timeout=_fetch_timeout_s()
        )
        if _is_failure(found.warning) and found.missing:
            raise RetryableError(f"trades of {ticker} are missing: {found.warning}")
        return list(map(trade_row, found))

    def _funding(self, now_ns: int, ticker: str, since: int | None, until: int | None, limit: int) -> list[Any]:
        """Return past funding rates. If ``since`` is before the listing, ever longer ranges are searched for them."""
        end_ns = now_ns if until is None else min(now_ns, (until + 1) * MILLISECOND_NS)
        length_ns = (limit + 1) * DAY_NS // 3
        start_ns = max(TIME_NS_MIN, end_ns - length_ns if since is None else since * MILLISECOND_NS)
        if since is None:
            newest = self._fetch_funding_rates(ticker, start_ns, end_ns)
            if 0 < len(newest) < limit and newest[0][0] * MILLISECOND_NS < start_ns + DAY_NS:
                # The rates begin at the range's start but are too few, so funding has paused. Read further back.
                newest[:0] = self._fetch_funding_rates(ticker, max(TIME_NS_MIN, start_ns - length_ns), start_ns)
            return newest[-limit:]
        rows: list[Any] = []
        while start_ns < end_ns and len(rows) < limit:
            stop_ns = min(end_ns, start_ns + length_ns)
            rows += self._fetch_funding_rates(ticker, start_ns, stop_ns)
            start_ns = stop_ns
            length_ns *= 4
        return rows[:limit]

    def _fetch_funding_rates(self, ticker: str, start_ns: int, end_ns: int) -> list[Any]:
        if start_ns >= end_ns:
            return []
        found = self._client.funding(ticker, start=start_ns, end=end_ns, unit="ns", timeout=_fetch_timeout_s())
        # The time before the first settlement, and a pause between two, are reported as NO_DATA.
        if found.missing and _is_failure(found.warning, ErrorCode.NO_DATA):
            raise RetryableError(f"funding rates of {ticker} are missing: {found.warning}")
        return [[one.time_ns // MILLISECOND_NS, float(one.rate)] for one in found]

    def _price_candles(
        self,
        now_ns: int,
        ticker: str,
        kind: str,
        period: int,
        since: int | None,
        until: int | None,
        limit: int,
        *,
        needs_newest: bool,
    ) -> list[Any]:
        period_ns = period * SECOND_NS
        settled_ns = align_down_ns(now_ns - _CANDLE_SETTLES_NS, period)
        end_ns = align_down_ns(now_ns if until is None else min(now_ns, until * MILLISECOND_NS), period) + period_ns
        if not needs_newest:
            end_ns = min(end_ns, settled_ns)
        start_ns = end_ns - limit * period_ns if since is None else align_up_ns(since * MILLISECOND_NS, period)
        start_ns = max(align_up_ns(TIME_NS_MIN, period), start_ns)
        read = self._client.mark_candles if kind == "mark" else self._client.index_candles
        rows: list[Any] = []
        while len(rows) < limit and start_ns < end_ns:
            stop_ns = min(end_ns, start_ns + (limit - len(rows)) * period_ns)
            if needs_newest and stop_ns > settled_ns:
                raise PeerError("the newest candles are not stored yet", code=ErrorCode.NOT_IMPLEMENTED)
            found = read(ticker, period=period, start=start_ns, end=stop_ns, unit="ns", timeout=_fetch_timeout_s())
            if found.missing and needs_newest:
                raise PeerError(f"{kind} candles are missing: {found.warning}", code=ErrorCode.NOT_IMPLEMENTED)
            if found.missing and _is_failure(found.warning):
                raise RetryableError(f"{kind} candles of {ticker} are missing: {found.warning}")
            rows += map(price_candle_row, found)
            start_ns = stop_ns if rows else self._first_bar_ns(now_ns, ticker, period, stop_ns, end_ns)
        return rows

    def _first_bar_ns(self, now_ns: int, ticker: str, period: int, start_ns: int, end_ns: int) -> int:
        """Return the start of a market's first bar in a range, or the range's end."""
        first = self._candles(now_ns, ticker, period, start_ns // MILLISECOND_NS, end_ns // MILLISECOND_NS, 1)
        return int(first[0][0]) * MILLISECOND_NS if first else end_ns

    def _statistics(self, now_ns: int, of: str) -> dict[str, Any]:
        """Return ccxt's fields of each market's last 24 hours, by symbol."""
        found = self._client.statistics(of, contracts=True)
        if now_ns - found.generated_at_ns > _STATISTICS_AGE_NS:
            raise RetryableError(f"the statistics of {of} are not current: they are from {found.generated_at}")
        return {one.ticker.rpartition(".")[0]: statistics_row(one) for one in found}

    def _ticker_now(self, now_ns: int, ticker: str) -> dict[str, Any]:
        """Return the fields of ``fetch_ticker``. Prices are live; only the 24-hour totals may be a minute old."""
        symbol, _, exchange = ticker.rpartition(".")
        day = self._statistics(now_ns, exchange).get(symbol)
        if day is None:
            raise PeerError(f"the statistics lack {ticker}", code=ErrorCode.NOT_IMPLEMENTED)
        # Fail early if the market has no quote, so that the call falls back to ccxt before trades are fetched.
        self._quote(now_ns, ticker)
        for _, _, _, price, _ in self._newest_trades(ticker, 1):
            day["last"] = day["close"] = price
            for name, pick in (("high", max), ("low", min)):
                day[name] = day[name] and pick(day[name], price, key=Decimal)
            day["percentage"] = None if day["open"] else day["percentage"]
        # The first fetch of the trades takes seconds, so the time and the quote are read after it.
        now_ns = self._client.probe().server_time_ns
        return {**day, **self._quote(now_ns, ticker), "timestamp": now_ns // MILLISECOND_NS}

    def _quote(self, _: int, ticker: str) -> Any:
        return self._wait_for_latest_row(f"{ticker}|quote", self._state_timeout_s)

    def _derivative(self, _: int, ticker: str, needs: str) -> Any:
        return self._wait_for_latest_row(f"{ticker}|derivative", self._state_timeout_s, needs)

    def _book(self, _: int, ticker: str, depth: int) -> Any:
        return self._wait_for_latest_row(f"{ticker}|book:{depth}", _START_S)

    def _wait_for_latest_row(self, topic: str, wait_s: float, needs: str = "timestamp") -> Any:
        feed = self._wait_until_current(topic, wait_s)
        deadline_s = time.monotonic() + wait_s
        with self._feeds.changed:
            while not (feed.is_current(wait_s) and feed.live_rows and feed.live_rows[-1][1][needs] is not None):
                if time.monotonic() > deadline_s:
                    raise RetryableError(f"nothing of {topic} has come", code=ErrorCode.TIMEOUT)
                self._feeds.changed.wait(_POLL_S)
            return feed.live_rows[-1][1]

    def _watch(self, now_ns: int, topic: str, cursor: int | None) -> dict[str, Any]:
        """Wait up to a second for a topic's rows after ``cursor``. Return them, if any, with the next cursor."""
        feed = self._feeds.get(topic, timeout_s=_START_S)
        deadline_s = time.monotonic() + _WATCH_WAIT_S
        with self._feeds.changed:
            if cursor is None:
                # A new reader of a feed that runs already gets its current bar or book, but no old trades.
                cursor = feed.live_rows[-1][0] - (not topic.endswith("|tick")) if feed.live_rows else 0
            while not (feed.is_current(_START_S) and feed.live_rows and feed.live_rows[-1][0] > cursor):
                if time.monotonic() > deadline_s:
                    return {"cursor": cursor, "rows": []}
                self._feeds.changed.wait(_POLL_S)
            rows = [row for _, row in takewhile(lambda one: one[0] > cursor, reversed(feed.live_rows))][::-1]
            reached = feed.live_rows[-1][0]
        ticker, _, period = topic.partition("|ohlc:")
        if period and any(len(row) == 1 for row in rows):
            starts = {row[0] for row in rows}
            rows = self._candles(now_ns, ticker, int(period), min(starts), None, len(starts))
        return {"cursor": reached, "rows": rows}

    def _wait_until_current(self, topic: str, start_timeout_s: float = _START_S) -> WatchedTopic:
        feed = self._feeds.get(topic, timeout_s=_START_S)
        with self._feeds.changed:
            while not feed.is_current(start_timeout_s):
                if not time_left_s():
                    raise RetryableError(f"the feed of {topic} is still starting; try again", code=ErrorCode.TIMEOUT)
                self._feeds.changed.wait(_POLL_S)
        return feed


def _fetch_timeout_s() -> float:
    """Return the timeout of one fetch. The call's time limit, if it has one, also bounds all its fetches together."""
    limit_s = time_limit_s()
    return _FETCH_TIMEOUT_S if limit_s == inf else limit_s


def _is_failure(warning: str, *harmless: str) -> bool:
    """Return whether a warning reports a failed fetch.

    Time before a listing or in the future is no failure: there ccxt also just returns the rows that exist.
    """
    warning = warning.partition(OUTSIDE_LIFE)[0]
    codes = set(re.findall(r"(?:^|; )([A-Z_]+):", warning))
    return bool(warning) and not (codes and codes <= {ErrorCode.BEFORE_LISTING, ErrorCode.NOT_CLOSED_YET, *harmless})


def _next_fetch_span_ns(step_ns: int, count: int, limit: int) -> int:
    """Return the length of the next range to fetch, estimated from the trade rate so far to reach ``limit``."""
    return int(step_ns * min(16, max(1, 1.5 * (limit - count) / max(1, count))))


def _error_name(error: RelayError) -> str:
    if error.code in _ERRORS:
        return _ERRORS[ErrorCode(error.code)]
    if isinstance(error, AccessError):
        return "PermissionDenied"
    return "BadRequest" if isinstance(error, SettingsError | PeerError) else "ExchangeNotAvailable"
