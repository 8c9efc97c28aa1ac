"""OKX WebSocket v5. Single trades are on the business path, everything else on the public one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from ingestors.exchanges.okx.stand_in.rest import trade_row
from ingestors.simulation.books.stream import level_texts
from ingestors.simulation.channel_session import ChannelSession, asked_object
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.plain_rest import StateTexts, TradeTexts
from ingestors.simulation.records import BookStep
from ingestors.simulation.socket_values import Moment, SessionLimits, ToSend
from relay.model.periods import MILLISECOND_NS

__all__ = ["OkxSession"]

_KINDS = {"trades-all": "tick", "books": "book", "bbo-tbt": "quote", "mark-price": "derivative"}
_LEVEL = '%s["%s","%s","0","1"]'


class OkxSession(ChannelSession):
    """One connection."""

    depth = 400

    def __init__(self, feeds: Mapping[str, MarketFeed], *, limits: SessionLimits, is_business: bool) -> None:
        super().__init__(feeds, limits=limits)
        self._is_business = is_business

    def received(self, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Answer each argument of a request."""
        if text == b"ping":
            return [b"pong"]
        asked = asked_object(text)
        action = asked.get("op")
        arguments = asked.get("args")
        if action not in ("subscribe", "unsubscribe") or not isinstance(arguments, list):
            return [_encode_error("60012", "Invalid request")]
        answers: list[ToSend] = []
        for argument in (one if isinstance(one, dict) else {} for one in arguments):
            channel = str(argument.get("channel"))
            name = argument.get("instId")
            if not self._is_business and self._has_side_channel(channel, argument):
                answers.append(msgspec.json.encode({"event": action, "arg": argument}))
                swaps = [one for one in self._feeds.values() if one.source.listing.settle]
                if argument.get("instType") == "SWAP":
                    for swap in swaps:
                        self._follow("liquidation", swap, moment, is_on=action == "subscribe")
                continue
            kind = _KINDS.get(channel)
            feed = self._feed(name, moment)
            if kind is None or feed is None or (kind == "tick") != self._is_business:
                answers.append(_encode_error("60018", f"Wrong URL or channel:{channel},instId:{name} doesn't exist."))
                continue
            answers.append(msgspec.json.encode({"event": action, "arg": argument, "connId": "a4d3ae55"}))
            answers += self._follow(kind, feed, moment, is_on=action == "subscribe")
        return answers

    def _has_side_channel(self, channel: str, argument: Mapping[str, object]) -> bool:
        """Return whether this is a valid liquidation, index, open interest or funding channel."""
        contracts = {name: feed.source.listing for name, feed in self._feeds.items() if feed.source.listing.settle}
        name = str(argument.get("instId"))
        match channel:
            case "liquidation-orders":
                return argument.get("instType") in ("SWAP", "FUTURES")
            case "index-tickers":
                return any(name == _index_symbol(own) for own in contracts)
            case "open-interest":
                return name in contracts
            case "funding-rate":
                return name in contracts and contracts[name].expiry is None
        return False

    def _trades(self, feed: MarketFeed, trades: Sequence[TradeTexts], moment: Moment) -> list[bytes]:  # noqa: ARG002
        head = {"arg": {"channel": "trades-all", "instId": feed.name}}
        rows = (trade_row(feed.name, trade) for trade in trades)
        return [msgspec.json.encode(head | {"data": [row]}) for row in rows]

    def notice(self, kind: str, moment: Moment) -> Sequence[bytes]:  # noqa: ARG002 - the port's signature
        """Return OKX's notice that the connection will be closed for a service upgrade."""
        notice = {"event": "notice", "code": "64008", "msg": "The connection will soon be closed."}
        return [msgspec.json.encode(notice)] if kind == "shutdown" else ()

    def _state(self, name: str, state: StateTexts) -> list[bytes]:
        later_ms = state.settlement_ms + state.hours * 3_600_000
        funding = {"fundingRate": state.rate, "fundingTime": str(state.settlement_ms), "nextFundingTime": str(later_ms)}
        rows = (
            ("mark-price", name, {"markPx": state.price}),
            ("open-interest", name, {"oi": state.open_interest}),
            ("funding-rate", name, funding),
            ("index-tickers", _index_symbol(name), {"idxPx": state.price}),
        )
        return [
            msgspec.json.encode(
                {"arg": {"channel": channel, "instId": own}, "data": [row | {"ts": str(state.time_ms)}]}
            )
            for channel, own, row in rows
        ]

    def _liquidations(self, name: str, trades: Sequence[TradeTexts]) -> list[bytes]:
        details = [trade_row(name, trade) | {"bkPx": trade.price} for trade in trades]
        head = {"arg": {"channel": "liquidation-orders", "instType": "SWAP"}}
        return [msgspec.json.encode(head | {"data": [{"instId": name, "details": details}]})]

    def _book(self, name: str, sent: BookStep, view: BookStep) -> bytes:  # noqa: ARG002 - the base's signature
        action, previous = ("snapshot", -1) if sent.is_snapshot else ("update", sent.previous)
        return _encode_levels_message(
            "books", name, sent, f'"action":"{action}",', f'"checksum":0,"prevSeqId":{previous},'
        )

    def _quote(self, name: str, best: BookStep) -> bytes:
        return _encode_levels_message("bbo-tbt", name, best)


def _index_symbol(name: str) -> str:
    return "-".join(name.split("-")[:2])


def _encode_levels_message(channel: str, name: str, step: BookStep, action: str = "", link: str = "") -> bytes:
    bids, asks = level_texts(step, _LEVEL, (-1, -1))
    row = f'"asks":[{asks}],"bids":[{bids}],"ts":"{step.time_ns // MILLISECOND_NS}",{link}"seqId":{step.sequence}'
    return f'{{"arg":{{"channel":"{channel}","instId":"{name}"}},{action}"data":[{{{row}}}]}}'.encode()


def _encode_error(code: str, text: str) -> bytes:
    return msgspec.json.encode({"event": "error", "code": code, "msg": text})
