"""The messages of two exchanges, and the product's parsers that read them."""

from __future__ import annotations

import json
from typing import NamedTuple

from ingestors.exchanges.binance.books import BinanceBookProtocol, BinanceQuoteProtocol
from ingestors.exchanges.binance.socket import BinanceProtocol
from ingestors.exchanges.binance.usdm.socket import UsdmQuotes
from ingestors.exchanges.bybit.declaration import STANDARD_DEPTH
from tests.simulation.scheduler import MS
from tests.support.exchanges.declared import lane_layout, protocol_maker
from tests.support.feeds.lane_frames import compact, levels

PRICE = 100


class Parser(NamedTuple):
    """The protocol in Python, the name of its messages, and their layout if the accelerator needs one."""

    protocol: type
    dialect: str
    layout: object = None


class Request(NamedTuple):
    """``action`` is subscribe, unsubscribe or ping."""

    number: object
    action: str
    symbols: list


def symbol_of(ticker):
    return ticker.partition(".")[0].replace("/", "")


class Wire:
    """What both exchanges share."""

    parsers: dict

    def message(self, what, ticker, content):
        """Return a trade, a quote, a delta or a snapshot."""
        symbol = symbol_of(ticker)
        if what == "trade":
            return compact(self.trade(symbol, *content))
        sequence, time_ns, *sides = content
        bids, asks = ([list(map(str, level)) for level in side] for side in sides)
        dialect = self.parsers["quote" if what == "quote" else "book"].dialect
        return levels(dialect, sequence, bids, asks, time_ns // 1_000, is_snapshot=what == "snapshot", symbol=symbol)


class BinanceWire(Wire):
    """Spot markets, whose quotes have no time, or with the dated quotes of contracts."""

    def __init__(self, *, has_quote_times):
        undated = Parser(BinanceQuoteProtocol, "binance bookTicker")
        self.parsers = {
            "tick": Parser(BinanceProtocol, "binance trade"),
            "book": Parser(BinanceBookProtocol, "binance depth"),
            "quote": Parser(UsdmQuotes, "binance usdm bookTicker") if has_quote_times else undated,
        }

    def request(self, data):
        fields = json.loads(data)
        symbols = [stream.partition("@")[0].upper() for stream in fields["params"]]
        return Request(fields["id"], fields["method"].lower(), symbols)

    def answer(self, request, unknown):
        outcome = {"code": 2, "msg": "Invalid request"} if unknown else {"result": None}
        return compact(outcome | {"id": request.number})

    def trade(self, symbol, trade_id, time_ns, serial):
        row = {"e": "trade", "s": symbol, "t": trade_id, "p": str(PRICE), "q": str(serial)}
        return {"stream": f"{symbol.lower()}@trade", "data": row | {"T": time_ns // 1_000, "m": False}}


class BybitWire(Wire):
    """Spot markets."""

    def __init__(self):
        topics = {"tick": "publicTrade", "book": f"orderbook.{STANDARD_DEPTH}", "quote": "orderbook.1"}
        self.parsers = {
            kind: Parser(protocol_maker("BYBIT", kind), f"bybit {topic}", lane_layout("BYBIT", kind))
            for kind, topic in topics.items()
        }
        self.parsers["liquidation"] = Parser(protocol_maker("BYBIT", "liquidation"), "")

    def message(self, what, ticker, content):
        if what != "liquidation":
            return super().message(what, ticker, content)
        symbol = symbol_of(ticker)
        row = {"T": content // MS, "s": symbol, "S": "Buy", "v": "1", "p": str(PRICE)}
        return compact({"topic": f"allLiquidation.{symbol}", "type": "snapshot", "ts": content // MS, "data": [row]})

    def request(self, data):
        fields = json.loads(data)
        symbols = [topic.rpartition(".")[2] for topic in fields.get("args", ())]
        return Request(fields.get("req_id", ""), fields["op"], symbols)

    def answer(self, request, unknown):
        text = f"Invalid symbol :[topic.{unknown[0]}]" if unknown else ""
        return compact({"success": not unknown, "ret_msg": text, "req_id": request.number, "op": request.action})

    def trade(self, symbol, _trade_id, time_ns, serial):
        row = {"T": time_ns // MS, "s": symbol, "S": "Buy", "v": str(serial), "p": str(PRICE), "L": "ZeroPlusTick"}
        row |= {"i": str(serial), "BT": False, "seq": time_ns // MS}
        return {"topic": f"publicTrade.{symbol}", "ts": time_ns // MS, "type": "snapshot", "data": [row]}
