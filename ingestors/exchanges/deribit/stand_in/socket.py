"""Deribit's JSON-RPC subscriptions. The answer lists the channels that exist."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.exchanges.deribit.stand_in.rest import trade_row
from ingestors.simulation.books.stream import level_texts
from ingestors.simulation.channel_session import ChannelSession, asked_object
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.plain_rest import StateTexts, TradeTexts
from ingestors.simulation.records import BookStep
from ingestors.simulation.socket_values import Moment, ToSend
from relay.model.periods import MILLISECOND_NS

__all__ = ["DeribitSession"]

_KINDS = {
    ("trades", "100ms"): "tick",
    ("book", "100ms"): "book",
    ("quote", ""): "quote",
    ("ticker", "100ms"): "derivative",
}


class DeribitSession(ChannelSession):
    """One connection."""

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer a client's JSON-RPC request."""
        asked = asked_object(text)
        head = {"jsonrpc": "2.0", "id": asked.get("id")}
        method = asked.get("method")
        parameters = asked.get("params")
        channels = parameters.get("channels") if isinstance(parameters, dict) else None
        if method == "public/test":
            return [msgspec.json.encode(head | {"result": {"version": "1.2.26"}})]
        if method not in ("public/subscribe", "public/unsubscribe") or not isinstance(channels, list):
            return [msgspec.json.encode(head | {"error": {"code": -32601, "message": "Method not found"}})]
        found = []
        first = []
        for channel in map(str, channels):
            family, name, interval, *_ = (*channel.split("."), "", "")
            if (kind := _KINDS.get((family, interval))) and (feed := self._feed(name, moment)):
                found.append(channel)
                first += self._follow(kind, feed, moment, is_on=method == "public/subscribe")
        return [*first, msgspec.json.encode(head | {"result": found})]

    def _trades(self, feed: MarketFeed, trades: Sequence[TradeTexts], moment: Moment) -> list[bytes]:  # noqa: ARG002
        rows = [trade_row(feed.name, trade) for trade in trades]
        return [_notification(f"trades.{feed.name}.100ms", msgspec.json.encode(rows).decode())]

    def _state(self, name: str, state: StateTexts) -> list[bytes]:
        prices = f'"mark_price":{state.price},"index_price":{state.price}'
        rest = f'"open_interest":{state.open_interest},"current_funding":{state.rate}'
        return [_notification(f"ticker.{name}.100ms", f'{{"timestamp":{state.time_ms},{prices},{rest}}}')]

    def _book(self, name: str, sent: BookStep, view: BookStep) -> bytes:  # noqa: ARG002 - the base's signature
        action = "new" if sent.is_snapshot else "change"
        kept, gone = (
            sent._replace(
                bids={price: size for price, size in sent.bids.items() if bool(size) == exists},
                asks={price: size for price, size in sent.asks.items() if bool(size) == exists},
            )
            for exists in (True, False)
        )
        parts = (
            level_texts(step, '["%s",%s,%s]', sides=(word, word)) for step, word in ((kept, action), (gone, "delete"))
        )
        bids, asks = (",".join(filter(None, side)) for side in zip(*parts, strict=True))
        head = '"type":"snapshot"' if sent.is_snapshot else f'"type":"change","prev_change_id":{sent.previous}'
        head += f',"timestamp":{sent.time_ns // MILLISECOND_NS},"instrument_name":"{name}","change_id":{sent.sequence}'
        return _notification(f"book.{name}.100ms", f'{{{head},"bids":[{bids}],"asks":[{asks}]}}')

    def _quote(self, name: str, best: BookStep) -> bytes:
        sides = level_texts(best, '"best_%s_price":%s,"best_SIDE_amount":%s', sides=("bid", "ask"))
        fields = [text.replace("SIDE", side) for text, side in zip(sides, ("bid", "ask"), strict=True) if text]
        return _notification(
            f"quote.{name}", "{" + ",".join([f'"timestamp":{best.time_ns // MILLISECOND_NS}', *fields]) + "}"
        )


def _notification(channel: str, data: str) -> bytes:
    return f'{{"jsonrpc":"2.0","method":"subscription","params":{{"channel":"{channel}","data":{data}}}}}'.encode()
