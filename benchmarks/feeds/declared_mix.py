"""The real mix in a declared exchange's own format."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from benchmarks.feeds.book_exchange import Levels
from benchmarks.feeds.real_mix import BEST, STREAMS, Message
from ingestors.exchanges.declared.forms import forms_of
from ingestors.exchanges.numbers import decode_json
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.engine.ordering import Latest
from tests.support.feeds.declared_frames import DeclaredFrames

__all__ = ["DeclaredMix", "Reply"]


class Reply(NamedTuple):
    """The acknowledgements of a request, and the kind and the markets that it subscribes."""

    texts: list[bytes]
    kind: str = ""
    markets: Sequence[int] = ()


class DeclaredMix:
    """Writes the messages of an exchange's first declared segment.

    Attributes:
        frames: by the kinds that have a channel of their own.
    """

    def __init__(self, exchange: str) -> None:
        self.exchange = exchange
        self.segment_name, self.segment = next(iter(definition_of(exchange).declarations.items()))
        feeds = {feed.kind: feed for feed in reversed(self.segment.feeds) if feed.kind in STREAMS}
        self.frames = {kind: DeclaredFrames(forms_of(feed, self.segment)) for kind, feed in feeds.items()}

    @property
    def has_streamed_snapshots(self) -> bool:
        """Whether a book's channel begins with the whole book."""
        return getattr(self.frames["book"].forms.feed, "snapshot", None) is None

    def symbol(self, market: int) -> str:
        """Return a market's name in the messages."""
        return f"C{market:04}{'_' if self.exchange == 'GATE' else ''}USDT"

    def played(self, messages: Sequence[Message]) -> Iterator[Message]:
        """Yield the messages as the exchange sends them.

        Where quotes are read off the book, each is an update of the amounts at the book's best prices. Where an update
        has one level, a delta is as many messages as it has levels.
        """
        for message in messages:
            if message.kind == "quote" and "quote" not in self.frames:
                sides = {"b": [[BEST["b"], message.fields["B"]]], "a": [[BEST["a"], message.fields["A"]]]}
                yield from self._updates(message._replace(kind="book", fields=sides))
            elif message.kind == "book":
                yield from self._updates(message)
            else:
                yield message

    def text(self, message: Message, number: int, time_ns: int) -> bytes:
        """Return a message that :meth:`played` has yielded."""
        frames = self.frames[message.kind]
        symbol = self.symbol(message.market)
        fields = message.fields
        if message.kind == "tick":
            return frames.trades(symbol, [(number, *_short([fields["p"], fields["q"]]), not fields["m"])], time_ns)
        sides = [fields["b"], fields["a"]]
        if message.kind == "quote":
            sides = [[[fields["b"], fields["B"]]], [[fields["a"], fields["A"]]]]
            if getattr(frames.forms.feed, "ordering", None) is Latest:
                # Such quotes are told apart by their times, and the mix is played so fast that it takes microseconds.
                time_ns *= 1_000
        return frames.levels(symbol, number, [list(map(_short, side)) for side in sides], time_ns)

    def snapshot(self, market: int, number: int, book: Levels, time_ns: int) -> bytes:
        """Return the message with as many of a book's levels as the channel has."""
        frames = self.frames["book"]
        depth = getattr(frames.forms.feed, "depth", 0) or None
        return frames.snapshot(self.symbol(market), number, [list(map(_short, side[:depth])) for side in book], time_ns)

    def reply(self, request: bytes, time_ns: int) -> Reply:
        """Answer a client's message. A keepalive message needs no answer, because ping frames get one."""
        message = decode_json(request) if request.startswith((b"{", b"[")) else None
        for kind, frames in self.frames.items():
            forms = frames.forms
            channel = forms.feed.channel
            rows = [row for row in forms.requests[channel].matching(message) if row.channel in ("", channel.name)]
            if rows and rows[0].action != forms.feed.socket.actions[1]:
                template = forms.acknowledgements[channel]
                known = {"channel": channel.name, "time_ns": time_ns, "sent_ns": time_ns}
                answered = rows if "symbol" in template.names else rows[:1]
                texts = [template.write([msgspec.structs.asdict(row) | known]) for row in answered]
                return Reply(texts, kind, [int(row.symbol[1:5]) for row in rows])
        return Reply([])

    def _updates(self, delta: Message) -> Iterator[Message]:
        if not self.frames["book"].has_single_levels:
            yield delta
            return
        for side in "ba":
            for level in delta.fields[side]:
                yield delta._replace(fields={"b": [], "a": [], side: [level]})


def _short(level: Sequence[str]) -> tuple[str, str]:
    """Return a price and an amount without the zeros with which Binance pads them."""
    price, amount = (text.rstrip("0").rstrip(".") if "." in text else text for text in level)
    return price, amount
