"""Kraken WebSocket v2: trades, books and tickers with snapshots, acknowledgements, heartbeats and the system's status.

Prices and sizes are bare JSON numbers with all their digits.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from typing import Any

import msgspec

from ingestors.exchanges.kraken.books import DEPTHS
from ingestors.exchanges.kraken.stand_in.books import BookView, ticker_message
from ingestors.simulation.books.stream import BookStream
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.plain_session import PlainSession
from ingestors.simulation.records import BookStep, SimulatedTrade
from ingestors.simulation.socket_values import Moment, SessionLimits, ToSend
from ingestors.simulation.trade_texts import iso_microseconds, iso_texts, number_writer

__all__ = ["KrakenSession"]

_LOT_PLACES = 8
_MESSAGE_TRADES_MAX = 50
_HEARTBEAT = b'{"channel":"heartbeat"}'
_CONNECTIONS = count(1)


class KrakenSession(PlainSession):
    """One connection.

    Args:
        feeds: by unified symbol.
    """

    def __init__(self, feeds: Mapping[str, MarketFeed], *, limits: SessionLimits) -> None:
        super().__init__(feeds, limits=limits)
        self._number = next(_CONNECTIONS)
        self._sent_ns = 0
        self._has_subscribed = False
        self._system = "online"
        self._books: dict[str, BookView] = {}
        self._tickers: set[str] = set()

    def opened(self, moment: Moment) -> Sequence[ToSend]:
        """Return the status message."""
        self._sent_ns = moment.wall_ns
        return [self._status()]

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer a client's request."""
        asked = _decode_request(text)
        method = asked.get("method")
        number = asked.get("req_id")
        if method == "ping":
            return [_encode_ack({"method": "pong"}, moment, number)]
        parameters = asked.get("params")
        symbols = parameters.get("symbol") if isinstance(parameters, dict) else None
        error = None
        if method not in ("subscribe", "unsubscribe"):
            error = "Unsupported method" if asked else "Malformed request"
        elif not isinstance(parameters, dict) or parameters.get("channel") not in ("trade", "book", "ticker"):
            error = "Unsupported channel"
        elif parameters.get("depth", 10) not in DEPTHS:
            error = "Subscription depth not supported"
        elif not isinstance(symbols, list) or not symbols or not all(isinstance(name, str) for name in symbols):
            error = "Symbol(s) not found"
        if error is not None or not isinstance(parameters, dict) or not isinstance(symbols, list):
            return [_encode_refusal(moment, error=error or "Malformed request", method=method, number=number)]
        self._sent_ns = moment.wall_ns
        answers: list[ToSend] = []
        for name in symbols:
            answers += self._on_symbol_request(str(method), name, number, parameters, moment)
        return answers

    def turned(self, moment: Moment) -> Sequence[ToSend]:
        """Return a heartbeat when nothing else was sent for a second and something is subscribed."""
        idle_ns = moment.wall_ns - self._sent_ns
        if not self._has_subscribed or idle_ns < self._limits.heartbeat_ms * 10**6:
            return ()
        self._sent_ns = moment.wall_ns
        return [_HEARTBEAT]

    def traded(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return updates of at most fifty trades each."""
        self._sent_ns = moment.wall_ns
        pages = (trades[n : n + _MESSAGE_TRADES_MAX] for n in range(0, len(trades), _MESSAGE_TRADES_MAX))
        return [_trade_message(feed, page, "update") for page in pages]

    def snapshot(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return one snapshot message."""
        self._sent_ns = moment.wall_ns
        return [_trade_message(feed, trades, "snapshot")]

    def booked(self, stream: BookStream, step: BookStep, moment: Moment) -> Sequence[bytes]:
        """Return the book's update and the ticker, as far as they are subscribed."""
        texts = self._books[stream.name].messages(stream, step) if stream.name in self._books else []
        texts += [ticker_message(stream, "update")] if stream.name in self._tickers else []
        self._sent_ns = moment.wall_ns if texts else self._sent_ns
        return texts

    def notice(self, kind: str, moment: Moment) -> Sequence[bytes]:
        """Return a status message for ``maintenance`` and ``online``."""
        self._sent_ns = moment.wall_ns
        if kind not in ("maintenance", "online"):
            return ()
        self._system = kind
        return [self._status()]

    def _on_book_request(
        self, stream: BookStream, method: str, parameters: Mapping[str, Any], moment: Moment
    ) -> list[bytes]:
        name = stream.name
        is_book = parameters["channel"] == "book"
        if method == "unsubscribe":
            self._books.pop(name, None) if is_book else self._tickers.discard(name)
            if name not in self._books and name not in self._tickers:
                stream.leave(self)
            return []
        self._has_subscribed = True
        stream.join(self, now_ns=moment.now_ns)
        if is_book:
            self._books[name] = BookView(parameters.get("depth", 10))
            return self._books[name].messages(stream)
        self._tickers.add(name)
        return [ticker_message(stream, "snapshot")]

    def _status(self) -> bytes:
        data = {"version": "2.0.10", "system": self._system, "api_version": "v2", "connection_id": self._number}
        return msgspec.json.encode({"channel": "status", "type": "update", "data": [data]})

    def _on_symbol_request(
        self, method: str, name: str, number: object, parameters: Mapping[str, Any], moment: Moment
    ) -> list[ToSend]:
        feed = self._feeds.get(name)
        if feed is None or not feed.is_listed(moment.now_ns):
            text = f"Currency pair not supported {name}"
            return [_encode_refusal(moment, error=text, method=method, number=number, symbol=name)]
        result: dict[str, object] = {"channel": parameters["channel"], "symbol": name}
        if parameters["channel"] != "trade":
            answer = _encode_ack({"method": method, "result": result, "success": True}, moment, number)
            return [answer, *self._on_book_request(feed.book, method, parameters, moment)]
        wants_snapshot = parameters.get("snapshot", False) is True
        if method == "unsubscribe":
            feed.leave(self)
            return [_encode_ack({"method": method, "result": result, "success": True}, moment, number)]
        self._has_subscribed = True
        feed.join(self, now_ns=moment.now_ns)
        result["snapshot"] = wants_snapshot
        answers: list[ToSend] = [_encode_ack({"method": method, "result": result, "success": True}, moment, number)]
        if wants_snapshot:
            answers += self.snapshot(feed, feed.newest(self._limits.snapshot_trades), moment)
        return answers


def _decode_request(text: bytes) -> dict[str, object]:
    try:
        value = msgspec.json.decode(text)
    except msgspec.DecodeError:
        return {}
    return value if isinstance(value, dict) else {}


def _trade_message(feed: MarketFeed, trades: Sequence[SimulatedTrade], kind: str) -> bytes:
    listing = feed.source.listing
    price = number_writer(listing.price_decimals)
    size = number_writer(listing.size_decimals, _LOT_PLACES)
    rows = [
        f'{{"symbol":"{feed.name}","side":"{"buy" if trade.taker_buy else "sell"}",'
        f'"price":{price(trade.price_units)},"qty":{size(trade.size_units)},'
        f'"ord_type":"{"market" if trade.trade_id % 3 else "limit"}","trade_id":{trade.trade_id},"timestamp":"{time}"}}'
        for trade, time in zip(trades, iso_texts(trades), strict=True)
    ]
    return f'{{"channel":"trade","type":"{kind}","data":[{",".join(rows)}]}}'.encode()


def _encode_ack(answer: dict[str, object], moment: Moment, number: object) -> bytes:
    if number is not None:
        answer["req_id"] = number
    answer["time_in"] = answer["time_out"] = iso_microseconds(moment.now_ns)
    return msgspec.json.encode(answer)


def _encode_refusal(moment: Moment, *, error: str, method: object, number: object, symbol: str | None = None) -> bytes:
    answer: dict[str, object] = {"error": error, "success": False}
    if method is not None:
        answer["method"] = method
    if symbol is not None:
        answer["symbol"] = symbol
    return _encode_ack(answer, moment, number)
