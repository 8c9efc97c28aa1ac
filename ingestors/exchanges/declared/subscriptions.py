"""One connection's requests to a declared exchange, and what the replies mean."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from ingestors.engine.values import Listing
from ingestors.exchanges.declared.declaration import DeclaredChannel, ErrorReply
from ingestors.exchanges.declared.fields import MessageRow
from ingestors.exchanges.declared.forms import FeedForms
from ingestors.exchanges.declared.templates import RowValues
from ingestors.exchanges.trade_parsing import Scale
from ingestors.feeds.engine.values import FeedEvent, Leave, LostCause, Refused, RequestRejected, Subscribed
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = ["ConnectionRequests"]

_OPEN_REQUESTS_MAX = 4_096
_ANSWERS_MAX = 8


class _Topic(NamedTuple):
    channel: DeclaredChannel
    symbol: str


class ConnectionRequests:
    """Writes subscriptions and keepalive messages, and reads the exchange's replies.

    Attributes:
        markets: for each channel, the subscribed markets under each name that a message can give them.
    """

    def __init__(self, forms: FeedForms, wall_ns: Callable[[], int]) -> None:
        self._forms = forms
        self._feed = forms.feed
        self._socket = forms.feed.socket
        self._wall_ns = wall_ns
        self.markets: dict[DeclaredChannel, dict[str, dict[Scale, Listing]]] = {one: {} for one in self._feed.channels}
        self._last_id = 0
        self._open: dict[str, Sequence[_Topic]] = {}
        self._request_times_ns: deque[int] = deque(maxlen=self._socket.hourly_requests_max or 0)
        self._answers: deque[bytes] = deque(maxlen=_ANSWERS_MAX)
        self._now_ns = 0
        self._pinged_ns: int | None = None

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        """Add markets, and return the requests."""
        topics = []
        for listing in listings:
            self._remove(listing)
            topics += self._topics_of(listing)
            # A channel that a market is not known to have is still read, since a capture has no full listings.
            for channel, by_name in self.markets.items():
                for name in (channel.subscribed_as(listing), listing.socket_symbol):
                    by_name.setdefault(name, {})[Scale.of(listing)] = listing
        return self._requests(topics, is_on=True)

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        """Remove markets, and return the requests. A shared subscription ends with its last market."""
        for listing in listings:
            self._remove(listing)
        topics = [topic for listing in listings for topic in self._topics_of(listing)]
        return self._requests([one for one in topics if one.symbol not in self.markets[one.channel]], is_on=False)

    def on_timer(self, now_ns: int) -> list[bytes]:
        """Return the keepalive messages that are due."""
        self._now_ns = now_ns
        if self._pinged_ns is None:
            self._pinged_ns = now_ns
        if now_ns - self._pinged_ns >= self._socket.ping_seconds * SECOND_NS and self._socket.ping is not None:
            self._pinged_ns = now_ns
            self._answers.append(self._forms.template(self._socket.ping).write([self._next_request()]))
        due = list(self._answers)
        self._answers.clear()
        return due

    def on_reply(self, message: object) -> list[FeedEvent] | None:
        """Return the events of a decoded message without data; None if it is no declared reply."""
        socket = self._socket
        template = self._forms.template
        for error in socket.errors:
            if rows := template(error.message).matching(message):
                return [event for row in rows for event in self._on_error(error, row)]
        for acknowledgement in dict.fromkeys(self._forms.acknowledgements.values()):
            if rows := acknowledgement.matching(message):
                return self._on_acknowledged(rows)
        if socket.notice and (rows := template(socket.notice).matching(message)):
            text = rows[0].text or "the connection will be closed"
            return [Leave(LostCause.DISCONNECT, f"{socket.name}: {text}", is_planned=True)]
        if socket.server_ping and (rows := template(socket.server_ping[0]).matching(message)):
            values = {"request_id": rows[0].request_id, "time_ns": self._wall_ns()}
            self._answers.append(template(socket.server_ping[1]).write([values]))
            return []
        return [] if any(template(one).matching(message) for one in socket.ignored) else None

    def _topics_of(self, listing: Listing) -> list[_Topic]:
        return [_Topic(one, one.subscribed_as(listing)) for one in self._feed.channels if one.serves(listing)]

    def _remove(self, listing: Listing) -> None:
        for channel, by_name in self.markets.items():
            for scale, known in by_name.pop(listing.socket_symbol, {}).items():
                shared_name = channel.subscribed_as(known)
                sharing = by_name.get(shared_name, {})
                sharing.pop(scale, None)
                if not sharing:
                    by_name.pop(shared_name, None)

    def _next_request(self) -> RowValues:
        self._last_id += 1
        return {"request_id": str(self._last_id), "time_ns": self._wall_ns()}

    def _requests(self, topics: Iterable[_Topic], *, is_on: bool) -> list[bytes]:
        if self._socket.replaces_subscriptions:
            is_on = True
            listings = (one for named in self.markets[self._feed.channel].values() for one in named.values())
            topics = [topic for listing in listings for topic in self._topics_of(listing)]
        groups: dict[object, list[_Topic]] = {}
        for topic in dict.fromkeys(topics):
            template = self._forms.requests[topic.channel]
            groups.setdefault(template if template.repeats("channel") else topic.channel, []).append(topic)
        requests = []
        for group in groups.values():
            channel = group[0].channel
            size = 1
            if self._forms.requests[channel].repeats("symbol"):
                size = channel.symbols_max or self._socket.symbols_max
            if self._socket.replaces_subscriptions:
                size = len(group)
            requests += [self._request(group[at : at + size], is_on=is_on) for at in range(0, len(group), size)]
        return requests

    def _request(self, topics: Sequence[_Topic], *, is_on: bool) -> bytes:
        common = {**self._next_request(), "action": self._socket.actions[0 if is_on else 1]}
        self._request_times_ns.append(self._now_ns)
        if is_on:
            self._open[common["request_id"]] = topics
            if len(self._open) > _OPEN_REQUESTS_MAX:
                del self._open[next(iter(self._open))]
        rows = [{**common, "channel": channel.name, "symbol": symbol} for channel, symbol in topics]
        return self._forms.requests[topics[0].channel].write(rows)

    def _answered_topics(self, row: MessageRow, *, may_guess: bool) -> Sequence[_Topic]:
        """Return the subscriptions that a reply refers to."""
        if row.symbol:
            return self._named_topics(row.symbol, row.channel)
        request_id = row.request_id
        if not request_id and may_guess:
            fitting = (key for key, topics in self._open.items() if row.channel in ("", topics[0].channel.name))
            request_id = next(fitting, "")
        return self._open.pop(request_id, ())

    def _named_topics(self, symbol: str, channel_name: str = "") -> list[_Topic]:
        return [_Topic(channel, symbol) for channel in self._feed.channels if channel_name in ("", channel.name)]

    def _tickers(self, topics: Iterable[_Topic]) -> list[str]:
        scales = (scale for channel, symbol in topics for scale in self.markets[channel].get(symbol, ()))
        return list(dict.fromkeys(scale.ticker for scale in scales))

    def _on_acknowledged(self, rows: Sequence[MessageRow]) -> list[FeedEvent]:
        events: list[FeedEvent] = []
        for row in rows:
            if row.action != self._socket.actions[1]:
                topics = self._answered_topics(row, may_guess=True)
                events += map(Subscribed, self._tickers(one for one in topics if one.channel is self._feed.channel))
        times_ns = self._request_times_ns
        if times_ns and len(times_ns) == times_ns.maxlen and self._now_ns - times_ns[0] <= HOUR_NS:
            events.append(Leave(LostCause.DISCONNECT, "the connection's requests are used up", is_planned=True))
        return events

    def _on_error(self, error: ErrorReply, row: MessageRow) -> list[FeedEvent]:
        if row.action == self._socket.actions[1]:
            return []
        reason = f"{row.code} {row.text}".strip()
        text = f"{self._socket.name} refused the subscription: {reason}"
        # A market is refused for good, so it is never blamed by the mere order of the replies.
        asked = self._answered_topics(row, may_guess=False)
        events: list[FeedEvent] = [Subscribed(one) for one in self._blamed(error.already_subscribed, reason, asked)]
        if not events:
            unknown = self._blamed(error.unknown_market, reason, asked)
            events = [Refused(ticker, ErrorCode.UNKNOWN_SYMBOL, text) for ticker in unknown]
        if not asked:
            self._forget_failed_request(error, reason)
        if len(self._tickers(asked)) > len(events) or not (asked or events):
            # The request has failed as a whole, so its other markets are asked for again.
            events.append(RequestRejected(text))
        return events

    def _forget_failed_request(self, error: ErrorReply, reason: str) -> None:
        """Keep replies that name nothing in step with their requests, after an error that names no request."""
        if any("request_id" in template.names for template in self._forms.acknowledgements.values()):
            return
        if error.unknown_market and re.search(error.unknown_market, reason):
            self._open.pop(next(iter(self._open), ""), None)
        else:
            self._open.clear()

    def _blamed(self, expression: str, reason: str, asked: Sequence[_Topic]) -> list[str]:
        found = re.search(expression, reason) if expression else None
        if found is None:
            return []
        if found.lastindex:
            return self._tickers(self._named_topics(found[found.lastindex]))
        return self._tickers(asked) if len({topic.symbol for topic in asked}) == 1 else []
