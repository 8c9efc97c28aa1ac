"""Replaces the market data methods of one ccxt object.

``relay run`` copies this file into programs of other environments, so it imports only the standard library and ccxt.
Each method is a generator that yields its questions, so that the sync and the async classes share it.
"""

from __future__ import annotations

import asyncio
import importlib
import inspect
import threading
from collections.abc import Callable, Generator
from concurrent.futures import Future
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any

__all__ = ["Attachment"]

_NAMES = {
    "binanceusdm": "BINANCE",
    "binancecoinm": "BINANCE",
    "coinbaseadvanced": "COINBASE",
    "coinbaseexchange": "COINBASE",
}
_DEFAULT_CANDLES = {"kraken": 720, "coinbase": 300, "coinbaseexchange": 300, "okx": 100, "bybit": 200}
_DEFAULT_ROWS, _DEFAULT_DEPTH, _CACHE_ROWS = 500, 100, 1_000
_UNDERSTOOD = {"until", "endTime", "paginate"}
_OWN_CURSORS = {"BINANCE", "KRAKEN"}
"""Their spot trades are paged by a cursor that the relay's trades lack: an aggregate's id, or a time in ``info``."""
_FETCHES = ("fetch_ohlcv", "fetch_trades", "fetch_order_book", "fetch_funding_rate_history")
_WATCHES = tuple(f"watch_{what}{many}" for what in ("ohlcv", "trades", "order_book") for many in ("", "_for_symbols"))
_Steps = Generator[Any, Any, Any]
"""Yields a question for the relay, or a call of one of ccxt's own methods."""


class Attachment:
    """The relay's part of one ccxt object.

    Args:
        answer: takes a question, blocks, and returns ``{"result": …}`` or ``{"error": NAME, "text": …}``.
    """

    def __init__(
        self, exchange: Any, answer: Callable[[dict[str, Any]], dict[str, Any]], *, is_simulated: bool
    ) -> None:
        if not hasattr(type(exchange), "fetch_ohlcv") or not getattr(exchange, "id", None):
            raise TypeError(f"expected a ccxt exchange such as ccxt.binance(), got {exchange!r:.80}")
        self._exchange, self._answer, self._is_simulated = exchange, answer, is_simulated
        self._name = _NAMES.get(exchange.id, exchange.id.upper())
        self._cursors: dict[str, int] = {}
        self._tickers: dict[tuple[str, str], str] = {}
        self._pages: dict[str, dict[str, int]] = {}
        """By symbol, the time of each trade id of the last page, if it came from the relay."""

    def check(self) -> None:
        """Raise ccxt's error unless the relay can serve this object."""
        self._ask({"call": "check"})

    def install(self) -> None:
        """Replace the methods, under both of their names."""
        is_async = inspect.iscoroutinefunction(type(self._exchange).fetch)
        names = [*_FETCHES, *(_WATCHES if is_async else ())]
        names += ["fetch_markets", "fetch_currencies", "fetch_time"] if self._is_simulated else []
        for name in names:
            self._set(name, (self._async_method if is_async else self._sync_method)(getattr(self, name)))
        for name in _WATCHES if is_async else ():
            self._set(f"un_{name}", self._async_method(self._un_watch))
        for name in ("set_sandbox_mode", "enable_demo_trading"):
            self._set(name, self._refuse_sandbox)
        if self._is_simulated:
            # Every REST request passes through the first two, and every socket through the third. Orders
            # would fail earlier, for what the relay's market list lacks.
            for name in ("fetch2", "fetch", "client", "create_order", "edit_order", "cancel_order"):
                self._set(name, self._refuse_contact)

    def fetch_ohlcv(
        self, symbol: str, timeframe: str = "1m", since: Any = None, limit: Any = None, params: Any = None
    ) -> _Steps:
        params = params or {}
        own = partial(type(self._exchange).fetch_ohlcv, self._exchange, symbol, timeframe, since, limit, params)
        # Mark prices, months and the base volume of inverse contracts are not in the relay.
        if params.keys() - _UNDERSTOOD or timeframe[-1:] in ("M", "y"):
            return (yield own)
        if (market := (yield from self._market(symbol))).get("inverse"):
            return (yield own)
        default = 10 * _CACHE_ROWS if params.get("paginate") else _DEFAULT_CANDLES.get(self._exchange.id, _DEFAULT_ROWS)
        question = {"call": "candles", "ticker": self._ticker(market), "period": self._period(timeframe)}
        return self._in_base((yield question | _span(since, limit or default, params)), market)

    def fetch_trades(self, symbol: str, since: Any = None, limit: Any = None, params: Any = None) -> _Steps:
        """One sequence of pages comes from one source, also when a later run of the program continues it."""
        params = params or {}
        market = yield from self._market(symbol)
        question: dict[str, Any] = {"call": "trades", "ticker": self._ticker(market)}
        page = self._pages.get(market["symbol"], {})
        unknown = params.keys() - _UNDERSTOOD - {"fetchTradesMethod"}
        if self._name == "BINANCE" and unknown == {"fromId"} and str(params["fromId"]) in page:
            since = page[str(params["fromId"])]
            question["first_id"] = int(params["fromId"])
        elif unknown or (since is not None and self._is_paged_by_exchange(market)):
            self._pages.pop(market["symbol"], None)
            return (yield partial(type(self._exchange).fetch_trades, self._exchange, symbol, since, limit, params))
        rows = yield question | _span(since, limit or _DEFAULT_ROWS, params)
        self._pages[market["symbol"]] = {str(number): at for at, number, *_ in rows}
        return [self._trade(row, market) for row in rows]

    def fetch_order_book(self, symbol: str, limit: Any = None, params: Any = None) -> _Steps:
        if params:
            return (yield partial(type(self._exchange).fetch_order_book, self._exchange, symbol, limit, params))
        market = yield from self._market(symbol)
        book = yield {"call": "book", "ticker": self._ticker(market), "depth": int(limit or _DEFAULT_DEPTH)}
        return self._book(book, market)

    def fetch_funding_rate_history(
        self, symbol: Any = None, since: Any = None, limit: Any = None, params: Any = None
    ) -> _Steps:
        if symbol is None:
            raise _error("ArgumentsRequired", "fetch_funding_rate_history() requires a symbol")
        if self._name == "DERIBIT":
            # ccxt gives its rates for eight hours, and the relay stores those for one.
            own = type(self._exchange).fetch_funding_rate_history
            return (yield partial(own, self._exchange, symbol, since, limit, params or {}))
        market = yield from self._market(symbol)
        rows = yield {"call": "funding", "ticker": self._ticker(market)} | _span(
            since, limit or _DEFAULT_DEPTH, params or {}
        )
        stamp = self._exchange.iso8601
        return [
            {"info": {}, "symbol": market["symbol"], "fundingRate": rate, "timestamp": at, "datetime": stamp(at)}
            for at, rate in rows
        ]

    def watch_ohlcv(
        self, symbol: str, timeframe: str = "1m", since: Any = None, limit: Any = None, params: Any = None
    ) -> _Steps:
        found = yield from self.watch_ohlcv_for_symbols([[symbol, timeframe]], since, limit, params)
        return next(iter(found.values()))[timeframe]

    def watch_ohlcv_for_symbols(
        self,
        symbolsAndTimeframes: Any,  # noqa: N803 - ccxt's name
        since: Any = None,
        limit: Any = None,
        params: Any = None,
    ) -> _Steps:
        if (params or {}).get("price"):
            raise _error("NotSupported", "the relay has no mark or index candles")
        topics = {}
        for symbol, timeframe in symbolsAndTimeframes:
            market = yield from self._market(symbol)
            if market.get("inverse"):
                raise _error("NotSupported", f"the relay lacks the base volume of inverse {symbol}; use fetch_ohlcv")
            topics[f"{self._ticker(market)}|ohlc:{self._period(timeframe)}"] = market, timeframe
        (market, timeframe), rows = yield from self._watch(topics)
        symbol, rows = market["symbol"], self._in_base(rows, market)
        caches = self._exchange.ohlcvs.setdefault(symbol, {})
        by_time = {row[0]: row for row in (*caches.get(timeframe, ()), *rows)}
        caches[timeframe] = sorted(by_time.values())[-_CACHE_ROWS:]
        changed = sorted({row[0]: row for row in rows}.values())
        return {symbol: {timeframe: self._updates(changed, caches[timeframe], since, limit, 0)}}

    def watch_trades(self, symbol: str, since: Any = None, limit: Any = None, params: Any = None) -> _Steps:
        return (yield from self.watch_trades_for_symbols([symbol], since, limit, params))

    def watch_trades_for_symbols(
        self, symbols: Any, since: Any = None, limit: Any = None, params: Any = None
    ) -> _Steps:
        del params
        market, rows = yield from self._watch((yield from self._topics(symbols, "tick")))
        trades, caches = [self._trade(row, market) for row in rows], self._exchange.trades
        cache = caches[market["symbol"]] = [*caches.get(market["symbol"], ()), *trades][-_CACHE_ROWS:]
        return self._updates(trades, cache, since, limit, "timestamp")

    def watch_order_book(self, symbol: str, limit: Any = None, params: Any = None) -> _Steps:
        return (yield from self.watch_order_book_for_symbols([symbol], limit, params))

    def watch_order_book_for_symbols(self, symbols: Any, limit: Any = None, params: Any = None) -> _Steps:
        del params
        topics = yield from self._topics(symbols, f"book:{int(limit or _DEFAULT_DEPTH)}")
        market, books = yield from self._watch(topics)
        book = self._exchange.orderbooks[market["symbol"]] = self._book(books[-1], market)
        return book

    def fetch_markets(self, params: Any = None) -> _Steps:
        del params
        fees = self._exchange.fees.get("trading", {})
        fees = {name: fees.get(name) for name in ("taker", "maker")}
        return [self._exchange.safe_market_structure(fees | one) for one in (yield {"call": "markets"})]

    def fetch_currencies(self, params: Any = None) -> _Steps:
        """ccxt derives them from the markets."""
        del params
        yield {"call": "check"}
        return {}

    def fetch_time(self, params: Any = None) -> _Steps:
        del params
        return (yield {"call": "check"})

    def _is_paged_by_exchange(self, market: dict[str, Any]) -> bool:
        return self._name in _OWN_CURSORS and not market.get("contract") and not self._is_simulated

    def _un_watch(self, *_: Any, **__: Any) -> _Steps:
        """The relay's feeds end by themselves once nobody asks for them."""
        yield from ()
        return True

    def _watch(self, topics: dict[str, Any]) -> _Steps:
        """Wait for new rows of one topic. The cursors move only with an answer, so a cancelled call loses nothing."""
        while True:
            # The topic that was served longest ago comes first.
            order = [topic for topic in topics if topic not in self._cursors] + [
                t for t in self._cursors if t in topics
            ]
            found = yield {"call": "watch", "cursors": {topic: self._cursors.get(topic) for topic in order}}
            self._cursors = found["cursors"] | self._cursors
            if topic := found.get("topic"):
                del self._cursors[topic]
                self._cursors[topic] = found["cursor"]
                return topics[topic], found["rows"]

    def _topics(self, symbols: Any, kind: str) -> _Steps:
        topics = {}
        for symbol in symbols:
            market = yield from self._market(symbol)
            topics[f"{self._ticker(market)}|{kind}"] = market
        return topics

    def _updates(self, fresh: list[Any], cache: list[Any], since: Any, limit: Any, key: Any) -> list[Any]:
        rows = fresh if self._exchange.newUpdates else cache
        return [row for row in rows if row[key] >= (since or 0)][-(limit or len(rows)) :]

    def _market(self, symbol: str) -> _Steps:
        if not self._exchange.markets:
            yield self._exchange.load_markets
        market = self._exchange.market(symbol)
        if _key(market) not in self._tickers:
            ticker = f"{market['symbol'].upper()}.{self._name}"
            if market.get("spot") and not self._is_simulated:
                # ccxt's names change with its version, and the relay's never do.
                ticker = yield {"call": "ticker", "ticker": ticker, "market_id": str(market["id"])}
            self._tickers[_key(market)] = ticker
        return market

    def _ticker(self, market: dict[str, Any]) -> str:
        return self._tickers[_key(market)]

    def _period(self, timeframe: str) -> int:
        try:
            if timeframe[-1] not in "My":
                return int(self._exchange.parse_timeframe(timeframe))
        except (ValueError, IndexError):
            pass
        raise _error("BadRequest", f"expected a timeframe such as 1m, 4h or 1w, got {timeframe!r}")

    def _in_base(self, candles: list[Any], market: dict[str, Any]) -> list[Any]:
        """OKX's bars count contracts, and ccxt's candles the base asset."""
        if self._name != "OKX" or not market.get("contractSize"):
            return candles
        size = Decimal(str(market["contractSize"]))
        return [[*row[:5], row[5] and float(Decimal(str(row[5])) * size)] for row in candles]

    def _trade(self, row: list[Any], market: dict[str, Any]) -> Any:
        at, number, side, price, amount = row
        # Deribit's amounts do not count its contracts, by whose size ccxt would multiply the cost.
        market = market | {"contractSize": 1} if self._name == "DERIBIT" else market
        fields = {"id": number, "timestamp": at, "datetime": self._exchange.iso8601(at), "symbol": market["symbol"]}
        absent = dict.fromkeys(("order", "type", "takerOrMaker", "cost", "fee"))
        return self._exchange.safe_trade(
            {"info": {}, **fields, **absent, "side": side, "price": price, "amount": amount}, market
        )

    def _book(self, book: dict[str, Any], market: dict[str, Any]) -> dict[str, Any]:
        return {"symbol": market["symbol"], **book, "datetime": self._exchange.iso8601(book["timestamp"])}

    def _ask(self, question: dict[str, Any]) -> Any:
        exchange = self._exchange
        options = (exchange.options.get(name) for name in ("sandboxMode", "enableDemoTrading"))
        self._refuse_sandbox(getattr(exchange, "isSandboxModeEnabled", False) or any(options))
        answer = self._answer(question | {"exchange": self._name, "timeout_s": exchange.timeout / 1_000})
        if "error" in answer:
            raise _error(answer["error"], f"{exchange.id} through the relay: {answer['text']}")
        return answer["result"]

    def _sync_method(self, method: Callable[..., _Steps]) -> Callable[..., Any]:
        def run(*arguments: Any, **options: Any) -> Any:
            steps, answer = method(*arguments, **options), None
            while True:
                try:
                    step = steps.send(answer)
                except StopIteration as ended:
                    return ended.value
                answer = step() if callable(step) else self._ask(step)

        return run

    def _async_method(self, method: Callable[..., _Steps]) -> Callable[..., Any]:
        async def run(*arguments: Any, **options: Any) -> Any:
            steps, answer = method(*arguments, **options), None
            while True:
                try:
                    step = steps.send(answer)
                except StopIteration as ended:
                    return ended.value
                answer = await (step() if callable(step) else _in_thread(partial(self._ask, step)))

        return run

    def _set(self, name: str, method: Callable[..., Any]) -> None:
        first, *rest = name.split("_")
        for one in (name, first + "".join("OHLCV" if word == "ohlcv" else word.capitalize() for word in rest)):
            setattr(self._exchange, one, method)

    def _refuse_sandbox(self, enabled: Any = None, enable: Any = None) -> None:
        if enabled or enable:
            raise _error("NotSupported", "the relay has no sandbox data; use the sandbox without the relay")

    def _refuse_contact(self, *_: Any, **__: Any) -> None:
        raise _error(
            "NotSupported",
            f"with simulated prices {self._exchange.id} is never contacted, and the relay does not serve this call",
        )


def _key(market: dict[str, Any]) -> tuple[str, str]:
    """After ``load_markets(True)`` a symbol may mean another market."""
    return market["symbol"], market["id"]


def _span(since: Any, limit: Any, params: dict[str, Any]) -> dict[str, Any]:
    until = params.get("until", params.get("endTime"))
    if int(limit) < 1:
        raise _error("BadRequest", f"expected a limit from 1, got {limit}")
    return {
        "since": None if since is None else int(since),
        "until": None if until is None else int(until),
        "limit": int(limit),
    }


def _error(name: str, text: str) -> Exception:
    error: Exception = getattr(importlib.import_module("ccxt.base.errors"), name)(text)
    return error


def _in_thread(function: Callable[[], Any]) -> asyncio.Future[Any]:
    """Not the loop's pool, which a few waiting ``watch_`` calls would fill."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        # The loop may have ended meanwhile.
        with suppress(RuntimeError):
            try:
                future.set_result(function())
            except Exception as error:  # noqa: BLE001 - raised in the task that waits
                future.set_exception(error)

    threading.Thread(target=run, name="relay-ccxt", daemon=True).start()
    return asyncio.wrap_future(future)
