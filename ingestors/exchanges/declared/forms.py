"""The templates of a declared feed with its variables filled in. They are built once, and shared by connections."""

from __future__ import annotations

import re
from functools import cache

from ingestors.exchanges.declared.compiler import compile_template
from ingestors.exchanges.declared.declaration import DeclaredBooks, DeclaredChannel, DeclaredFeed, DeclaredSegment
from ingestors.exchanges.declared.fields import MessageField
from ingestors.exchanges.declared.templates import MessageTemplate, TextPattern, Variables
from relay.model.books.evidence import BookEvidence

__all__ = ["DataForm", "FeedForms", "forms_of"]

_TRADE_NAMES = {"price", "amount", "is_buy"}
_NEEDED_NAMES = {
    "tick": [_TRADE_NAMES],
    "liquidation": [_TRADE_NAMES],
    "book": [{"bids", "asks"}, _TRADE_NAMES],
    "quote": [{"bids", "asks"}, {"bid_price", "bid_amount", "ask_price", "ask_amount"}],
}


class DataForm:
    """One form of a channel's data messages.

    Attributes:
        marker: bytes that each such message contains, to skip most others without decoding them.
        is_plain: a message's rows are of one market, and need no change.
    """

    def __init__(self, channel: DeclaredChannel, message: object, variables: Variables, *, is_snapshot: bool) -> None:
        self.channel = channel
        self.is_snapshot = is_snapshot
        self.template = MessageTemplate(message, {**variables, "channel": channel.name})
        self.read = compile_template(self.template)
        texts = {path: leaf for path, leaf in self.template.leaves.items() if isinstance(leaf, TextPattern)}
        has_name = any(channel.name in leaf.text for leaf in texts.values() if leaf.names_channel)
        words = re.findall(rb"[\w.-]+", channel.name.encode()) if has_name else []
        self.marker = max(words, key=len, default=b"")
        self._symbol_patterns = [_member_pattern(path, leaf) for path, leaf in texts.items() if leaf.free]
        self._channel_patterns = [_member_pattern(path, leaf) for path, leaf in texts.items() if leaf.names_channel]
        is_selected = self.template.repeats("symbol") or "is_wanted" in self.template.names
        self.is_plain = not (is_selected or is_snapshot or channel.is_newest_first or channel.adjust)

    def is_named_in(self, data: bytes) -> bool:
        """Return whether a message names this channel, even if the rest of it is unreadable."""
        patterns = self._channel_patterns or self._symbol_patterns
        return self.marker in data and all(pattern.search(data) for pattern in patterns)

    def symbols_in(self, data: bytes) -> list[str]:
        """Return the symbols that a message names, even if the rest of it is unreadable."""
        found = dict.fromkeys(self._symbol_patterns[0].findall(data))
        return [symbol.replace(b"\\/", b"/").decode(errors="replace") for symbol in found]


class FeedForms:
    """All templates of a feed.

    Attributes:
        data: the forms of its data messages, the usual ones first.
        requests, acknowledgements: by channel. Channels with the socket's template share one object.

    Raises:
        ValueError: a template lacks a field that the data kind needs.
    """

    def __init__(self, feed: DeclaredFeed, segment: DeclaredSegment) -> None:
        self.feed = feed
        socket = feed.socket
        self.path = TextPattern(socket.path, segment.variables).text
        self.data: list[DataForm] = []
        for channel in feed.channels:
            for message in filter(None, (channel.message, *channel.variants, channel.snapshot)):
                form = DataForm(channel, message, segment.variables, is_snapshot=message is channel.snapshot)
                _check_names(feed, form)
                self.data.append(form)
        channel_names = [channel.name for channel in feed.channels]
        self._variables: Variables = {**segment.variables, "action": socket.actions, "channel": channel_names}
        self._templates: dict[int, MessageTemplate] = {}
        self.requests = {channel: self.template(channel.request or socket.request) for channel in feed.channels}
        replies = {channel: channel.acknowledgement or socket.acknowledgement for channel in feed.channels}
        self.acknowledgements = {channel: self.template(reply) for channel, reply in replies.items() if reply}

    def template(self, message: object) -> MessageTemplate:
        """Return the template of one of the socket's messages."""
        if id(message) not in self._templates:
            self._templates[id(message)] = MessageTemplate(message, self._variables)
        return self._templates[id(message)]

    @property
    def book_evidence(self) -> BookEvidence:
        """What reveals a lost update. An optional field does not count, because it could vanish unnoticed."""
        updates = [_required_names(form) for form in self.data if not form.is_snapshot]
        if not updates:
            return BookEvidence.WHOLE
        if all({"sequence", "previous"} <= names for names in updates):
            return BookEvidence.SEQUENCE
        return BookEvidence.CHECKSUM if all("checksum" in names for names in updates) else BookEvidence.NONE

    @property
    def is_ordered_by_adapter(self) -> bool:
        """Whether book updates name no predecessor, so that only their order can be checked."""
        return self.book_evidence in (BookEvidence.CHECKSUM, BookEvidence.NONE)


@cache
def forms_of(feed: DeclaredFeed, segment: DeclaredSegment) -> FeedForms:
    """Return the templates of one of a segment's feeds."""
    return FeedForms(feed, segment)


def _member_pattern(path: str, text: TextPattern) -> re.Pattern[bytes]:
    key = path.rpartition(".")[2]
    start = "" if key == "*" or key.isdigit() else rf'"{re.escape(key)}"\s*:\s*'
    value = text.expression.replace("/", r"\\?/")
    return re.compile(f'{start}"{value}"'.encode())


def _required_names(form: DataForm) -> set[str]:
    fields = (leaf for leaf in form.template.leaves.values() if isinstance(leaf, MessageField))
    return {name for field in fields if not field.is_optional for name in field.names.split()}


def _check_names(feed: DeclaredFeed, form: DataForm) -> None:
    names = form.template.names
    place = f"in each message of {feed.socket.name}'s channel {form.channel.name}"
    if not any(isinstance(leaf, TextPattern) and leaf.free for leaf in form.template.leaves.values()):
        raise ValueError(f"expected $symbol {place}, found none")
    choices = _NEEDED_NAMES.get(feed.kind, [set()])
    if not any(needed <= names for needed in choices):
        raise ValueError(f"expected the fields {sorted(choices[0])} {place}, found {sorted(names)}")
    if isinstance(feed, DeclaredBooks) and "checksum" in names and feed.checksum is None:
        raise ValueError(f"expected a function for the CHECKSUM {place}, found none; set checksum")
