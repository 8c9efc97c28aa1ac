"""Installs the relay's methods in a ccxt object, and serves candles, trades, books and funding history."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

from .live import LiveCalls
from .markets import DEFAULT_DEPTH
from .state import StateCalls
from .steps import CcxtCall, MethodOutcome, Steps, error_of, run_steps, run_steps_async, span_of
from .tally import Tally, outermost_method
from .watching import Watches

__all__ = ["Attachment"]

_DEFAULT_CANDLES = {"kraken": 720, "coinbase": 300, "coinbaseexchange": 300, "okx": 100, "bybit": 200}
_DEFAULT_ROWS = 500
_DEFAULT_RATES = 100
_BINANCE_RANGE_CANDLES = 1_000
_PAGINATED_ROWS = 10_000
_SUPPORTED_PARAMS = {"until", "endTime", "paginate"}
_CURSOR_PAGED_EXCHANGES = {"BINANCE", "KRAKEN"}
"""Exchanges whose spot trades ccxt pages by a cursor that the relay lacks: an aggregate id, or a time in ``info``."""
_FETCH_METHODS = ("fetch_ohlcv", "fetch_trades", "fetch_order_book", "fetch_funding_rate_history")
_STATE_METHODS = ("fetch_ticker", "fetch_tickers", "fetch_bids_asks", "fetch_funding_rate", "fetch_open_interest")
_WATCH_METHODS = tuple(
    f"watch_{what}{many}" for what in ("ohlcv", "trades", "order_book") for many in ("", "_for_symbols")
)
_PRICE_CANDLES = ("fetch_mark_ohlcv", "fetch_index_ohlcv")
"""Methods that need no replacement, because ccxt implements them by calling ``fetch_ohlcv``."""
_ORDER_METHODS = ("create_order", "edit_order", "cancel_order")


class Attachment(StateCalls, LiveCalls):
    """The replacement methods that serve one ccxt object's market data from the relay.

    Args:
        answer: sends a request to the relay, blocks, and returns ``{"result": …}`` or ``{"error": NAME, "text": …}``.
        tally: counts the calls.
    """

    def __init__(
        self,
        exchange: Any,
        answer: Callable[[dict[str, Any]], dict[str, Any]],
        *,
        is_simulated: bool,
        tally: Tally | None = None,
    ) -> None:
        if not hasattr(type(exchange), "fetch_ohlcv") or not getattr(exchange, "id", None):
            raise TypeError(f"expected a ccxt exchange such as ccxt.binance(), got {exchange!r:.80}")
        super().__init__(exchange, is_simulated=is_simulated)
        self._answer = answer
        self._tally = tally
        self._watches = Watches(self._query_relay)
        self._pages: dict[str, dict[str, int]] = {}
        """For each symbol, the last non-empty page of trades as ``{trade id: time}``, if the relay served that page."""

    def check(self) -> None:
        """Raise ccxt's error unless the relay can serve this object."""
        self._query_relay({"call": "check"})

    def install(self) -> None:
        """Replace the ccxt object's market data methods, under their snake_case and camelCase names."""
        is_async = inspect.iscoroutinefunction(type(self._exchange).fetch)
        names = [*_FETCH_METHODS, *_STATE_METHODS]
        names += [*_WATCH_METHODS, *(f"un_{name}" for name in _WATCH_METHODS), "close"] if is_async else []
        names += ["fetch_markets", "fetch_currencies", "fetch_time"] if self._is_simulated else []
        for name in names:
            self._replace_method(name, self._make_async_method(name) if is_async else self._make_sync_method(name))
        for name in ("set_sandbox_mode", "enable_demo_trading"):
            self._replace_method(name, self._refuse_sandbox)
        if self._is_simulated:
            # Block all contact with the exchange: every REST request passes through fetch2 and fetch, and every socket
            # through client. The order methods are blocked too, since they would fail earlier on fields that the
            # relay's market list lacks.
            for name in ("fetch2", "fetch", "client", *_ORDER_METHODS):
                self._replace_method(name, partial(self._refuse_exchange_request, name))
        elif self._tally is not None:
            for name in ("fetch", "watch", "watch_multiple") if is_async else ("fetch",):
                self._replace_method(name, partial(self._count_and_forward, name))

    def fetch_ohlcv(
        self, symbol: str, timeframe: str = "1m", since: Any = None, limit: Any = None, params: Any = None
    ) -> Steps:
        params = params or {}
        arguments = ("fetch_ohlcv", symbol, timeframe, since, limit, params)
        price = params.get("price")
        # Fall back to ccxt for what the relay lacks: monthly and premium candles, and the base volume of inverse
        # contracts.
        if params.keys() - _SUPPORTED_PARAMS - {"price"} or timeframe[-1:] in ("M", "y"):
            return (yield self._ccxt_call(*arguments))
        span = span_of(since, limit or self._default_candle_limit(since, params), params)
        if price in ("mark", "index"):
            return (yield from self._with_fallback(self._price_candles(symbol, timeframe, price, span), *arguments))
        market = yield from self._market(symbol)
        if price is not None or market.get("inverse"):
            return (yield self._ccxt_call(*arguments))
        question = {"call": "candles", "ticker": self._ticker(market), "period": self._period(timeframe)}
        rows = yield question | span | {"skips_pauses": self._name == "BINANCE"}
        return self._with_base_volume(rows, market)

    def fetch_trades(self, symbol: str, since: Any = None, limit: Any = None, params: Any = None) -> Steps:
        """Return a page of trades, from the relay or from the exchange.

        All pages of a sequence come from the same source, even if a later run of the program continues it.
        """
        params = params or {}
        if params.get("paginate") and self._name == "BINANCE":
            # Use ccxt's pagination loop, which chooses the direction and number of pages and calls this method for
            # each. For OKX that loop would stop after one page, because the relay's trades have no cursor in ``info``.
            return (yield self._ccxt_call("fetch_trades", symbol, since, limit, params))
        market = yield from self._market(symbol)
        question: dict[str, Any] = {"call": "trades", "ticker": self._ticker(market)}
        page = self._pages.get(market["symbol"], {})
        unknown = params.keys() - _SUPPORTED_PARAMS - {"fetchTradesMethod"}
        is_by_id = self._name == "BINANCE" and unknown == {"fromId"}
        first_ms = _trade_time_ms(str(params["fromId"]), page) if is_by_id else None
        if first_ms is not None:
            since = first_ms
            question["first_id"] = int(params["fromId"])
        elif unknown or (since is not None and self._is_paged_by_exchange(market, int(since))):
            self._pages.pop(market["symbol"], None)
            return (yield self._ccxt_call("fetch_trades", symbol, since, limit, params))
        rows = yield question | span_of(since, limit or _DEFAULT_ROWS, params)
        # Keep the previous page after an empty result, because the program will repeat the same call.
        if rows:
            self._pages[market["symbol"]] = {str(number): at for at, number, *_ in rows}
        return [self._trade(row, market) for row in rows]

    def fetch_order_book(self, symbol: str, limit: Any = None, params: Any = None) -> Steps:
        if params:
            return (yield self._ccxt_call("fetch_order_book", symbol, limit, params))
        market = yield from self._market(symbol)
        book = yield {"call": "book", "ticker": self._ticker(market), "depth": int(limit or DEFAULT_DEPTH)}
        return self._book(book, market)

    def fetch_funding_rate_history(
        self, symbol: Any = None, since: Any = None, limit: Any = None, params: Any = None
    ) -> Steps:
        if symbol is None and self._is_simulated:
            raise error_of("ArgumentsRequired", "fetch_funding_rate_history() requires a symbol")
        params = params or {}
        # Deribit falls back to ccxt, which returns 8-hour rates, whereas the relay stores 1-hour rates.
        if symbol is None or params.keys() - _SUPPORTED_PARAMS or self._name == "DERIBIT":
            return (yield self._ccxt_call("fetch_funding_rate_history", symbol, since, limit, params))
        market = yield from self._market(symbol)
        span = span_of(since, limit or (_PAGINATED_ROWS if params.get("paginate") else _DEFAULT_RATES), params)
        rows = yield {"call": "funding", "ticker": self._ticker(market)} | span
        return [
            {"info": {}, "symbol": market["symbol"], "fundingRate": rate, **self._time_fields(at)} for at, rate in rows
        ]

    def fetch_markets(self, params: Any = None) -> Steps:
        del params
        fees = self._exchange.fees.get("trading", {})
        fees = {name: fees.get(name) for name in ("taker", "maker")}
        return [self._exchange.safe_market_structure(fees | one) for one in (yield {"call": "markets"})]

    def fetch_currencies(self, params: Any = None) -> Steps:
        """Return no currencies, so that ccxt derives them from the markets."""
        del params
        yield {"call": "check"}
        return {}

    def fetch_time(self, params: Any = None) -> Steps:
        del params
        return (yield {"call": "check"})

    def _price_candles(self, symbol: str, timeframe: str, price: str, span: dict[str, Any]) -> Steps:
        """Return mark or index candles.

        The relay has only closed candles, so with real prices it refuses a range that reaches the present.
        """
        market = yield from self._market(symbol)
        question = {"call": "price_candles", "ticker": self._ticker(market), "period": self._period(timeframe)}
        rows = yield question | span | {"kind": price, "needs_newest": not self._is_simulated}
        volume = 0.0 if self._name == "BINANCE" else None
        return [[*row, volume] for row in rows]

    def _default_candle_limit(self, since: Any, params: dict[str, Any]) -> int:
        if params.get("paginate"):
            return _PAGINATED_ROWS
        if self._name == "BINANCE" and since is not None and params.get("until") is not None:
            return _BINANCE_RANGE_CANDLES
        return _DEFAULT_CANDLES.get(self._exchange.id, _DEFAULT_ROWS)

    def _is_paged_by_exchange(self, market: dict[str, Any], since: int) -> bool:
        times = self._pages.get(market["symbol"], {}).values()
        if self._name == "BINANCE" and times and min(times) <= since <= max(times) + 1:
            # Continue with the relay: Binance's aggregate trades would repeat the last page under other ids.
            return False
        return self._name in _CURSOR_PAGED_EXCHANGES and not market.get("contract") and not self._is_simulated

    def _query_relay(self, question: dict[str, Any]) -> Any:
        exchange = self._exchange
        options = (exchange.options.get(name) for name in ("sandboxMode", "enableDemoTrading"))
        self._refuse_sandbox(getattr(exchange, "isSandboxModeEnabled", False) or any(options))
        answer = self._answer(question | {"exchange": self._name, "timeout_s": exchange.timeout / 1_000})
        if "error" in answer:
            raise error_of(answer["error"], f"{exchange.id} through the relay: {answer['text']}")
        return answer["result"]

    def _make_sync_method(self, name: str) -> Callable[..., Any]:
        def _attached_sync(*arguments: Any, **options: Any) -> Any:
            outcome = run_steps(getattr(self, name)(*arguments, **options), self._query_relay)
            return self._count_served(name, outcome)

        return _attached_sync

    def _make_async_method(self, name: str) -> Callable[..., Any]:
        async def _attached_async(*arguments: Any, **options: Any) -> Any:
            outcome = await run_steps_async(getattr(self, name)(*arguments, **options), self._query_relay)
            return self._count_served(name, outcome)

        return _attached_async

    def _count_served(self, name: str, outcome: MethodOutcome) -> Any:
        if self._tally is not None and not isinstance(outcome.last_step, CcxtCall):
            self._tally.add("served", name)
        return outcome.result

    def _count_and_forward(self, name: str, /, *arguments: Any, **options: Any) -> Any:
        if self._tally is not None:
            self._tally.add("passed on", outermost_method(self._exchange, name))
        return getattr(type(self._exchange), name)(self._exchange, *arguments, **options)

    def _replace_method(self, name: str, method: Callable[..., Any]) -> None:
        first, *rest = name.split("_")
        for one in (name, first + "".join("OHLCV" if word == "ohlcv" else word.capitalize() for word in rest)):
            setattr(self._exchange, one, method)

    def _refuse_sandbox(self, enabled: Any = None, enable: Any = None) -> None:
        if enabled or enable:
            raise error_of("NotSupported", "the relay has no sandbox data; use the sandbox without the relay")

    def _refuse_exchange_request(self, name: str, /, *_: Any, **__: Any) -> None:
        method = outermost_method(self._exchange, name)
        if self._tally is not None:
            self._tally.add("refused", method)
        text = f"with simulated prices {self._exchange.id} is never contacted, and the relay does not serve {method}()"
        if method in (*_FETCH_METHODS, *_STATE_METHODS, *_PRICE_CANDLES):
            text += " with these arguments"
        else:
            text += "; that call needs the exchange, and so a relay with real prices (relay up --live)"
        raise error_of("NotSupported", text)


def _trade_time_ms(trade_id: str, page: dict[str, int]) -> int | None:
    """Return the time in ms of a trade in ``page``, or else of the trade just before it; None if neither is there."""
    if trade_id in page or not trade_id.isdecimal():
        return page.get(trade_id)
    return page.get(str(int(trade_id) - 1))
