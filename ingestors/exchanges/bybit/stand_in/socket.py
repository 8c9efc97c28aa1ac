"""Bybit WebSocket v5. A request with one unknown topic fails as a whole, and snapshots come before its answer."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from decimal import Decimal

import msgspec

from ingestors.exchanges.bybit.stand_in.texts import book_message, trade_id
from ingestors.simulation.channel_session import ChannelSession, asked_object
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.plain_rest import StateTexts, TradeTexts
from ingestors.simulation.records import BookStep
from ingestors.simulation.socket_values import Moment, SessionLimits, ToSend
from ingestors.simulation.trade_texts import sequence_of
from relay.model.periods import MILLISECOND_NS

__all__ = ["BybitSession"]

_KINDS = {
    "publicTrade": "tick",
    "orderbook.200": "book",
    "orderbook.50": "book",
    "orderbook.1": "quote",
    "tickers": "derivative",
    "allLiquidation": "liquidation",
}
_SPOT_TOPICS_MAX = 10
_MESSAGE_TRADES_MAX = 1_024


class BybitSession(ChannelSession):
    """One connection to the path of a category."""

    depth: int = 200

    def __init__(self, feeds: Mapping[str, MarketFeed], *, limits: SessionLimits, category: str) -> None:
        super().__init__(feeds, limits=limits)
        self._category = category
        self._states: dict[str, dict[str, str]] = {}
        self._updates = Counter[str]()

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer a request."""
        asked = asked_object(text)
        action = asked.get("op")
        topics = asked.get("args")

        def answer(text: str, *, success: bool) -> bytes:
            return msgspec.json.encode(
                {"success": success, "ret_msg": text, "req_id": asked.get("req_id", ""), "op": action}
            )

        if action == "ping":
            return [answer("pong", success=True)]
        if action not in ("subscribe", "unsubscribe") or not isinstance(topics, list):
            return [answer("error:invalid request", success=False)]
        if self._category == "spot" and len(topics) > _SPOT_TOPICS_MAX:
            return [answer("args size >10", success=False)]
        found = []
        for topic in map(str, topics):
            head, _, symbol = topic.rpartition(".")
            is_served = head in _KINDS and (self._category != "spot" or head != "allLiquidation")
            if not is_served or (feed := self._feed(f"{self._category}/{symbol}", moment)) is None:
                return [answer(f"error:handler not found,topic:{topic}", success=False)]
            if _KINDS[head] == "book":
                self.depth = int(head.partition(".")[2])
            self._states.pop(feed.name, None)
            found.append((_KINDS[head], feed))
        first = [text for kind, feed in found for text in self._follow(kind, feed, moment, is_on=action == "subscribe")]
        return [*first, answer("", success=True)]

    def _trades(self, feed: MarketFeed, trades: Sequence[TradeTexts], moment: Moment) -> list[bytes]:
        own = feed.source.listing
        symbol = feed.name.partition("/")[2]
        rows = [
            {"T": one.time_ms, "s": symbol, "S": "Buy" if one.taker_buy else "Sell", "v": one.amount, "p": one.price}
            | {"i": trade_id(own, one.number), "BT": one.is_block, "seq": sequence_of(one.number)}
            for one in trades
        ]
        head = {"topic": f"publicTrade.{symbol}", "type": "snapshot", "ts": moment.now_ns // MILLISECOND_NS}
        starts = range(0, len(rows), _MESSAGE_TRADES_MAX)
        return [msgspec.json.encode(head | {"data": rows[at : at + _MESSAGE_TRADES_MAX]}) for at in starts]

    def _state(self, name: str, state: StateTexts) -> list[bytes]:
        fields = {"markPrice": state.price, "indexPrice": state.price, "fundingRate": state.rate}
        fields |= {"fundingIntervalHour": str(state.hours), "nextFundingTime": str(state.settlement_ms)}
        fields |= {"openInterest": str(2 * Decimal(state.open_interest)), "singleOpenInterest": state.open_interest}
        before = self._states.get(name, {})
        self._states[name] = fields
        symbol = name.partition("/")[2]
        head = {"topic": f"tickers.{symbol}", "type": "delta" if before else "snapshot", "ts": state.time_ms}
        return [msgspec.json.encode(head | {"data": {"symbol": symbol, **dict(fields.items() - before.items())}})]

    def _liquidations(self, name: str, trades: Sequence[TradeTexts]) -> list[bytes]:
        symbol = name.partition("/")[2]
        rows = [
            {"T": one.time_ms, "s": symbol, "S": "Sell" if one.taker_buy else "Buy", "v": one.amount, "p": one.price}
            for one in trades
        ]
        return [msgspec.json.encode({"topic": f"allLiquidation.{symbol}", "type": "snapshot", "data": rows})]

    def _book(self, name: str, sent: BookStep, view: BookStep) -> bytes:  # noqa: ARG002 - the base's signature
        self._updates[name] += 1
        return book_message(self.depth, name, sent, self._updates[name])

    def _quote(self, name: str, best: BookStep) -> bytes:
        return book_message(1, name, best._replace(is_snapshot=True), best.sequence)
