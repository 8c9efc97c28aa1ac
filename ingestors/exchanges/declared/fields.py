"""The placeholders that stand for values in a message template.

A number is read exactly, whether it comes as a JSON string or as a JSON number. ``quoted`` and ``unquoted`` only say
how requests and the stand-in write it.

The accelerator reads a field by its ``LaneRule``. A message with a field that has none is read in Python.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import msgspec

from ingestors.engine.values import EXACT
from ingestors.exchanges.numbers import number
from ingestors.exchanges.trade_parsing import SequenceNumber, ticks_ns
from relay.model.periods import MILLISECOND_NS, SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN, format_ns, parse_iso_ns

__all__ = [
    "AMOUNT",
    "ASKS",
    "ASK_AMOUNT",
    "ASK_PRICE",
    "BIDS",
    "BID_AMOUNT",
    "BID_PRICE",
    "CHECKSUM",
    "COUNTED_TRADE_ID",
    "COUNTER",
    "ERROR_CODE",
    "ERROR_TEXT",
    "FIRST",
    "FUNDING_HOURS",
    "FUNDING_RATE",
    "FUNDING_TIME_MS",
    "INDEX_PRICE",
    "IS_BLOCK",
    "IS_BUY",
    "IS_SNAPSHOT",
    "IS_WANTED",
    "LATER_FUNDING_TIME_MS",
    "MARK_PRICE",
    "OPEN_INTEREST",
    "PREVIOUS",
    "PRICE",
    "REQUEST_ID",
    "SENT_MS",
    "SEQUENCE",
    "SIGNED_AMOUNT",
    "TIME_FRACTIONAL_MS",
    "TIME_ISO",
    "TIME_MS",
    "TIME_NS",
    "TIME_SECONDS",
    "TIME_US",
    "TRADE_ID",
    "TRADE_NUMBER",
    "LaneRule",
    "LevelTexts",
    "MessageField",
    "MessageRow",
]

LevelTexts = Sequence[tuple[str, str]]
"""Prices and amounts, as the stand-in passes them to the ``write`` of ``bids`` and ``asks``."""
_FLAG_NAMES = ("is_buy", "is_block", "is_snapshot", "is_wanted")


class MessageRow(msgspec.Struct, gc=False):
    """The values of one trade, quote, book update or reply. Its attributes are the names that a field can have."""

    symbol: str = ""
    time_ns: int = 0
    sent_ns: int = 0
    is_snapshot: bool = False
    is_wanted: bool = True
    sequence: int | None = None
    previous: int | None = None
    checksum: int = 0
    depth: int = 0
    bids: bytes = b""
    asks: bytes = b""
    price: str = ""
    amount: str = ""
    is_buy: bool = False
    trade_number: int = 0
    trade_id: str | None = None
    is_block: bool | None = None
    bid_price: str = ""
    bid_amount: str = ""
    ask_price: str = ""
    ask_amount: str = ""
    mark_price: str | None = None
    index_price: str | None = None
    open_interest: str | None = None
    funding_rate: str | None = None
    funding_seconds: int | None = None
    funding_ns: int | None = None
    later_funding_ns: int | None = None
    channel: str = ""
    action: str = ""
    request_id: str = ""
    code: str = ""
    text: str = ""


def _unchanged(value: Any) -> Any:
    return value


class LaneRule(NamedTuple):
    """How the accelerator reads a field, as ``accelerator/ticks/src/exchanges/declared/node.rs`` names it.

    Attributes:
        reading: the ``names``, ``read`` and ``json_type`` that it stands for.
    """

    name: str
    texts: tuple[str, ...]
    reading: tuple[object, ...]


@dataclass(frozen=True)
class MessageField:
    """One JSON value of a message. Make your own for anything unusual, such as a price and a side in one text.

    Attributes:
        names: the attributes of :class:`MessageRow` that it sets, separated by spaces.
        read: converts the JSON value, and returns a tuple for several names. It raises ValueError for a bad value.
        write: the reverse, for the stand-in. It gets one argument for each name.
        json_type: what ``read`` gets. With ``Any``, a number with a fraction comes as text.
        is_optional: messages may lack it, or have null.
        if_gone: if it is absent although it is not optional, that is reported, and the rest of the message is read
            with this value. With None such a message is unreadable.
        stated_rule: see :attr:`lane_rule`.
    """

    names: str
    read: Callable[[Any], Any] | None = None
    write: Callable[..., Any] = _unchanged
    json_type: Any = Any
    is_optional: bool = False
    if_gone: str | int | None = None
    stated_rule: LaneRule | None = None

    def __post_init__(self) -> None:
        known = MessageRow.__struct_fields__
        if not self.names.split() or not set(self.names.split()) <= set(known):
            raise ValueError(f"expected field names among {', '.join(known)}, got {self.names!r}")

    @property
    def lane_rule(self) -> LaneRule | None:
        """The accelerator's rule for it. A copy that is read in another way has none, unless it is :meth:`like` one."""
        rule = self.stated_rule
        return rule if rule is not None and rule.reading == (self.names, self.read, self.json_type) else None

    def like(self, usual: MessageField) -> MessageField:
        """Return this field, which lanes read as another. Both must agree on each value that the other accepts."""
        rule = usual.lane_rule
        return self if rule is None else _ruled(self, rule.name, *rule.texts)

    @property
    def optional(self) -> MessageField:
        """This field, for messages that may lack it."""
        return replace(self, is_optional=True)

    @property
    def quoted(self) -> MessageField:
        """This field, written as a JSON string."""
        return replace(self, write=lambda *values: str(self.write(*values)))

    @property
    def unquoted(self) -> MessageField:
        """This field, written as a JSON number."""
        return replace(self, write=lambda *values: msgspec.Raw(str(self.write(*values) or 0)))

    def words(self, yes: str | int, no: str | int) -> MessageField:
        """Return this flag for an exchange that writes it as one of two words or numbers."""

        def read(word: object) -> bool:
            if word != yes and word != no:  # noqa: PLR1714 - called for every trade
                raise ValueError(f"expected {yes} or {no}, got {str(word)[:20]!r}")
            return word == yes

        field = replace(self, read=read, write=lambda is_set: yes if is_set else no, json_type=Any)
        if self.names not in _FLAG_NAMES:
            return field
        return _ruled(field, self.names, msgspec.json.encode(yes).decode(), msgspec.json.encode(no).decode())

    def levels(self, form: str) -> MessageField:
        """Return this side of a book, with each level written by a %-template of price and amount.

        Reading needs no template: ``PriceLevels.apply_json`` takes arrays, and objects with the usual keys.
        """

        def write(levels: LevelTexts) -> msgspec.Raw:
            return msgspec.Raw(f"[{','.join(form % level for level in levels)}]")

        return replace(self, write=write)


def _ruled(field: MessageField, rule: str, *texts: str) -> MessageField:
    return replace(field, stated_rule=LaneRule(rule, texts, (field.names, field.read, field.json_type)))


def _plain_field(name: str, read: Callable[[Any], Any] | None = None, json_type: Any = Any) -> MessageField:
    """Return a field whose rule has its name."""
    return _ruled(MessageField(name, read, json_type=json_type), name)


def _flag_field(name: str) -> MessageField:
    return _ruled(MessageField(name, json_type=bool), name, "true", "false")


def _time_field(name: str, unit_ns: int) -> MessageField:
    def read(value: object) -> int:
        time_ns = value * unit_ns if type(value) is int else int(EXACT.multiply(number(value), unit_ns))
        if not TIME_NS_MIN <= time_ns <= TIME_NS_MAX:
            raise ValueError(f"expected a time from 1985 to 2100, got {value}")
        return time_ns

    field = MessageField(name, read, lambda time_ns: time_ns // unit_ns)
    return _ruled(field, "decimal_time", str(len(str(unit_ns)) - 1))


def _funding_field(name: str, factor: int) -> MessageField:
    """Return a whole number for which a contract without funding has 0 or an empty text."""
    return MessageField(name, lambda value: int(value or 0) * factor, lambda value: value // factor, if_gone=0)


def _milliseconds(time_ns: int) -> int:
    return time_ns // MILLISECOND_NS


def _read_counted_id(trade_id: str | int) -> tuple[str, int, int]:
    count = int(trade_id)
    if not 0 <= count <= INT64_MAX:
        raise ValueError(f"expected a trade id from 0 to 2^63 - 1, got {str(trade_id)[:30]}")
    return str(trade_id), count, count - 1


def _read_signed_amount(amount: object) -> tuple[str, bool]:
    text = str(amount)
    return text.removeprefix("-"), not text.startswith("-")


def _write_signed_amount(amount: str, is_buy: bool) -> str:
    return amount if is_buy else f"-{amount}"


TIME_MS = _ruled(MessageField("time_ns", ticks_ns, _milliseconds, int), "ticks_time")
TIME_US = replace(TIME_MS, write=lambda time_ns: time_ns // 1_000)
TIME_NS = _time_field("time_ns", 1)
TIME_SECONDS = _time_field("time_ns", SECOND_NS)
TIME_FRACTIONAL_MS = _time_field("time_ns", MILLISECOND_NS)
TIME_ISO = _ruled(MessageField("time_ns", parse_iso_ns, format_ns, str), "iso_time")
SENT_MS = _ruled(MessageField("sent_ns", ticks_ns, _milliseconds, int), "sent_time")
"""When the message was sent. It is used if the message has no other time."""

PRICE = _plain_field("price", str)
AMOUNT = _plain_field("amount", str)
SIGNED_AMOUNT = _ruled(MessageField("amount is_buy", _read_signed_amount, _write_signed_amount), "signed_amount")
"""An ``AMOUNT`` that is negative unless ``IS_BUY``."""
IS_BUY = _flag_field("is_buy")
"""The taker of a trade buys, a liquidation's order buys, or a single book level is a bid."""
TRADE_NUMBER = _plain_field("trade_number", json_type=int)
"""A trade id that counts up by one in each market."""
TRADE_ID = _plain_field("trade_id", str, json_type=str | int)
"""Any other trade id."""
COUNTED_TRADE_ID = _ruled(
    MessageField("trade_id sequence previous", _read_counted_id, lambda one, *_: one, str | int),
    "counted_trade_id",
)
"""A ``TRADE_ID`` that counts up by one in a market that has local numbers, so that it shows skipped trades."""
IS_BLOCK = _flag_field("is_block")
IS_WANTED = _flag_field("is_wanted")
"""If it is false, the row is skipped."""
IS_SNAPSHOT = _flag_field("is_snapshot")
"""The message has a whole book, or repeats earlier trades."""

BIDS = _plain_field("bids", bytes, json_type=msgspec.Raw)
ASKS = _plain_field("asks", bytes, json_type=msgspec.Raw)
SEQUENCE = _plain_field("sequence", json_type=SequenceNumber)
"""The number of the message, or of its last change. Alone, it reveals no loss."""
PREVIOUS = _plain_field("previous", json_type=int)
"""The ``SEQUENCE`` of the message before. Lanes leave a 0 to Python."""
FIRST = _ruled(MessageField("previous", lambda first: first - 1, lambda previous: previous + 1, int), "first")
"""The number of the message's first change."""
COUNTER = _ruled(
    MessageField("sequence previous", lambda count: (count, count - 1), lambda count, _: count, SequenceNumber),
    "counter",
)
"""A number that rises by one with each message of a book."""
DEPTH = MessageField("depth", json_type=int)
"""The most levels on a side of the book that a snapshot begins."""
CHECKSUM = MessageField("checksum", json_type=int)

BID_PRICE = _plain_field("bid_price", str)
BID_AMOUNT = _plain_field("bid_amount", str)
ASK_PRICE = _plain_field("ask_price", str)
ASK_AMOUNT = _plain_field("ask_amount", str)

MARK_PRICE = MessageField("mark_price", str, if_gone="")
INDEX_PRICE = MessageField("index_price", str, if_gone="")
OPEN_INTEREST = MessageField("open_interest", str, if_gone="")
"""One side's open positions, in the market's unit of amount."""
FUNDING_RATE = MessageField("funding_rate", str, if_gone="")
FUNDING_HOURS = _funding_field("funding_seconds", 3_600)
FUNDING_TIME_MS = _funding_field("funding_ns", MILLISECOND_NS)
"""The next settlement."""
LATER_FUNDING_TIME_MS = _funding_field("later_funding_ns", MILLISECOND_NS)
"""The settlement after the next, which gives the interval."""

REQUEST_ID = MessageField("request_id", str, json_type=str | int)
ERROR_CODE = MessageField("code", str, json_type=str | int)
ERROR_TEXT = MessageField("text", json_type=str)
