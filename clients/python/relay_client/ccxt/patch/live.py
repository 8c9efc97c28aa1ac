"""The ``watch_`` methods of a ccxt.pro object, and the caches that they fill."""

from __future__ import annotations

from functools import partial
from operator import itemgetter
from typing import Any

from .markets import DEFAULT_DEPTH, Markets
from .steps import Steps, error_of
from .watching import Cache, Watches

__all__ = ["LiveCalls"]

_TRADE_TIME = itemgetter("timestamp")
_CACHE_ROWS = 1_000


class LiveCalls(Markets):
    """The ``watch_`` methods. Caches are updated in place, because programs keep a result and expect it to update."""

    _watches: Watches

    def __init__(self, exchange: Any, *, is_simulated: bool) -> None:
        super().__init__(exchange, is_simulated=is_simulated)
        self._depths: dict[str, int] = {}

    def watch_ohlcv(
        self, symbol: str, timeframe: str = "1m", since: Any = None, limit: Any = None, params: Any = None
    ) -> Steps:
        found = yield from self.watch_ohlcv_for_symbols([[symbol, timeframe]], since, limit, params)
        return next(iter(found.values()))[timeframe]

    def watch_ohlcv_for_symbols(
        self,
        symbolsAndTimeframes: Any,  # noqa: N803 - ccxt's name
        since: Any = None,
        limit: Any = None,
        params: Any = None,
    ) -> Steps:
        if (params or {}).get("price"):
            raise error_of("NotSupported", "the relay has no live mark or index candles; use fetch_ohlcv")
        topics = yield from self._bar_topics(symbolsAndTimeframes)
        caches = {topic: self._candle_cache(*place) for topic, place in topics.items()}
        topic, rows = yield partial(self._watches.next, caches)
        market, timeframe = topics[topic]
        changed = sorted({row[0]: row for row in rows}.values())
        cached = self._exchange.ohlcvs[market["symbol"]][timeframe]
        return {market["symbol"]: {timeframe: self._select_watch_rows(changed, cached, since, limit, 0)}}

    def watch_trades(self, symbol: str, since: Any = None, limit: Any = None, params: Any = None) -> Steps:
        return (yield from self.watch_trades_for_symbols([symbol], since, limit, params))

    def watch_trades_for_symbols(self, symbols: Any, since: Any = None, limit: Any = None, params: Any = None) -> Steps:
        del params
        topics = yield from self._trade_topics(symbols)
        topic, trades = yield partial(self._watches.next, {one: self._trade_cache(topics[one]) for one in topics})
        trades.sort(key=_TRADE_TIME)
        # A failure has emptied the cache if these trades came before it.
        cached = self._exchange.trades.get(topics[topic]["symbol"], trades)
        return self._select_watch_rows(trades, cached, since, limit, "timestamp")

    def watch_order_book(self, symbol: str, limit: Any = None, params: Any = None) -> Steps:
        return (yield from self.watch_order_book_for_symbols([symbol], limit, params))

    def watch_order_book_for_symbols(self, symbols: Any, limit: Any = None, params: Any = None) -> Steps:
        """Wait for the next book update. As in ccxt, each market has one book, with the greatest requested depth."""
        caches = {}
        for symbol in symbols:
            market = yield from self._market(symbol)
            ticker = self._ticker(market)
            before = self._depths.get(ticker, 0)
            depth = self._depths[ticker] = max(before, int(limit or DEFAULT_DEPTH))
            if depth != before:
                self._watches.stop([f"{ticker}|book:{before}"])
            caches[f"{ticker}|book:{depth}"] = self._book_cache(market, depth)
        try:
            _, books = yield partial(self._watches.next, caches)
        except Exception:
            if all(f"{ticker}|book:{self._depths[ticker]}" in caches for ticker in map(_topic_to_ticker, caches)):
                raise
            # Retry, because another call has replaced this subscription with a deeper one.
            return (yield from self.watch_order_book_for_symbols(symbols, limit, params))
        return books[-1]

    def un_watch_ohlcv(self, symbol: str, timeframe: str = "1m", params: Any = None) -> Steps:
        return (yield from self.un_watch_ohlcv_for_symbols([[symbol, timeframe]], params))

    def un_watch_ohlcv_for_symbols(self, symbolsAndTimeframes: Any, params: Any = None) -> Steps:  # noqa: N803
        del params
        self._watches.stop((yield from self._bar_topics(symbolsAndTimeframes)))
        return True

    def un_watch_trades(self, symbol: str, params: Any = None) -> Steps:
        return (yield from self.un_watch_trades_for_symbols([symbol], params))

    def un_watch_trades_for_symbols(self, symbols: Any, params: Any = None) -> Steps:
        del params
        self._watches.stop((yield from self._trade_topics(symbols)))
        return True

    def un_watch_order_book(self, symbol: str, params: Any = None) -> Steps:
        return (yield from self.un_watch_order_book_for_symbols([symbol], params))

    def un_watch_order_book_for_symbols(self, symbols: Any, params: Any = None) -> Steps:
        del params
        for symbol in symbols:
            ticker = self._ticker((yield from self._market(symbol)))
            self._watches.stop([f"{ticker}|book:{self._depths.get(ticker, 0)}"])
        return True

    def close(self, *arguments: Any, **options: Any) -> Steps:
        self._watches.stop()
        return (yield self._ccxt_call("close", *arguments, **options))

    def _bar_topics(self, symbols_and_timeframes: Any) -> Steps:
        topics = {}
        for symbol, timeframe in symbols_and_timeframes:
            market = yield from self._market(symbol)
            if market.get("inverse"):
                raise error_of("NotSupported", f"the relay lacks the base volume of inverse {symbol}; use fetch_ohlcv")
            topics[f"{self._ticker(market)}|ohlc:{self._period(timeframe)}"] = market, timeframe
        return topics

    def _trade_topics(self, symbols: Any) -> Steps:
        topics = {}
        for symbol in symbols:
            market = yield from self._market(symbol)
            topics[f"{self._ticker(market)}|tick"] = market
        return topics

    def _candle_cache(self, market: dict[str, Any], timeframe: str) -> Cache:
        def put(rows: list[Any]) -> list[Any]:
            candles = self._with_base_volume(rows, market)
            cached = self._exchange.ohlcvs.setdefault(market["symbol"], {}).setdefault(timeframe, [])
            by_time = {row[0]: row for row in (*cached, *candles)}
            cached[:] = sorted(by_time.values())[-_CACHE_ROWS:]
            return candles

        return Cache(put, lambda: self._exchange.ohlcvs.get(market["symbol"], {}).pop(timeframe, []).clear())

    def _trade_cache(self, market: dict[str, Any]) -> Cache:
        def put(rows: list[Any]) -> list[Any]:
            trades = [self._trade(row, market) for row in rows]
            cached = self._exchange.trades.setdefault(market["symbol"], [])
            cached += trades
            # Recovered trades come after later ones.
            cached.sort(key=_TRADE_TIME)
            del cached[:-_CACHE_ROWS]
            return trades

        return Cache(put, lambda: self._exchange.trades.pop(market["symbol"], []).clear())

    def _book_cache(self, market: dict[str, Any], depth: int) -> Cache:
        def put(rows: list[Any]) -> list[Any]:
            book = self._exchange.orderbooks.setdefault(market["symbol"], {})
            book.update(self._book(rows[-1], market))
            return [book]

        def forget() -> None:
            if self._depths[self._ticker(market)] == depth:
                self._exchange.orderbooks.pop(market["symbol"], {}).update(bids=[], asks=[])

        return Cache(put, forget)

    def _select_watch_rows(self, fresh: list[Any], cache: list[Any], since: Any, limit: Any, key: Any) -> list[Any]:
        rows = fresh if self._exchange.newUpdates else cache
        return [row for row in rows if row[key] >= (since or 0)][-(limit or len(rows)) :]


def _topic_to_ticker(topic: str) -> str:
    return topic.partition("|")[0]
