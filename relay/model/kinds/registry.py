"""The registry of data kinds. Other packages add theirs as entry points of the group ``relay.kinds``."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from importlib import import_module
from types import MappingProxyType

from relay.errors import PeerError, SettingsError
from relay.model.kinds.kind import Kind
from relay.plugins import with_plugins
from relay.protocol.codes import ErrorCode

__all__ = [
    "BOOK",
    "DERIVATIVE",
    "FUNDING",
    "GAP",
    "INDEX",
    "KINDS",
    "LATE_KINDS",
    "LIQUIDATION",
    "LOG_TOPICS",
    "MARK",
    "OPEN_INTEREST",
    "QUOTE",
    "STORED_KINDS",
    "TICK",
    "check_kinds",
    "kind_name",
    "kind_word",
    "readable_kind",
    "series_kind",
]

_PACKAGES = {
    "tick": "relay.model.kinds.tick",
    "gap": "relay.model.kinds.gap",
    "book": "relay.model.kinds.book",
    "quote": "relay.model.kinds.quote",
    "derivative": "relay.model.kinds.derivative",
    "liquidation": "relay.model.kinds.liquidation",
    "funding": "relay.model.kinds.funding",
    "openinterest": "relay.model.kinds.openinterest",
    "mark": "relay.model.kinds.mark",
    "index": "relay.model.kinds.index",
}
_RESERVED = ("ohlc", "market", "heartbeat", "state", "depth", "snapshot", "ticker24h", "trigger")
_SYNONYMS = {
    "trade": "tick",
    "orderbook": "book",
    "derivativeticker": "derivative",
    "latederivativeticker": "latederivative",
    "fundingrate": "funding",
    "markcandle": "mark",
    "indexcandle": "index",
    "ohlc": "ohlc",
    "ohlcv": "ohlc",
    "bar": "ohlc",
    "candle": "ohlc",
}
_COMMON_FIELDS = {"ticker", "timestamp", "received_at", "number", "stamp"}
_FREE_IDS = range(0x31, 0x100)


def check_kinds(kinds: Iterable[Kind]) -> Mapping[str, Kind]:
    """Return kinds by name. The first two are ticks and gaps.

    Raises:
        SettingsError: a kind clashes with another, or its message lacks a common field.
    """
    tick, gap, *others = kinds
    found = {tick.name: tick, gap.name: gap}
    for kind in others:
        fields = kind.message.DESCRIPTOR.fields_by_name
        faults = {
            "a free name of lower-case letters": kind.name in (*found, *_RESERVED)
            or not (kind.name.isascii() and kind.name.isalpha() and kind.name.islower()),
            "a free type id from 0x31 on": kind.type_id not in _FREE_IDS
            or any(kind.type_id == other.type_id for other in found.values()),
            f"the fields {sorted(_COMMON_FIELDS)}, with stamp = 15": not _COMMON_FIELDS.issubset(fields)
            or fields["stamp"].number != 15,
            "a feed of its own": kind.feed != kind.name,
            f"a log topic other than {tick.log_topic}": kind.log_topic == tick.log_topic,
        }
        if expected := [text for text, is_wrong in faults.items() if is_wrong]:
            raise SettingsError(f"expected the data kind in {kind.package} to have {' and '.join(expected)}")
        found[kind.name] = kind
    return MappingProxyType(found)


KINDS = check_kinds(import_module(package).KIND for package in with_plugins("relay.kinds", _PACKAGES).values())
TICK, GAP, BOOK, QUOTE = (KINDS[name] for name in ("tick", "gap", "book", "quote"))
DERIVATIVE, LIQUIDATION, FUNDING = (KINDS[name] for name in ("derivative", "liquidation", "funding"))
OPEN_INTEREST, MARK, INDEX = (KINDS[name] for name in ("openinterest", "mark", "index"))
LATE_KINDS = MappingProxyType({kind.late.name: kind.late for kind in KINDS.values() if kind.late is not None})
"""The kinds that store late states, by name. Their rows are returned only to a read that names them."""
STORED_KINDS = MappingProxyType({**KINDS, **LATE_KINDS})
LOG_TOPICS = tuple(dict.fromkeys(kind.log_topic for kind in KINDS.values() if not kind.no_feed))


def kind_name(typed: str) -> str:
    """Return the name of the kind that a person means by a word such as "Trades"; "ohlc" for bars.

    Unrecognized text is returned unchanged. Messages and stored files carry only exact names, never synonyms.
    """
    word = typed.lower().replace("_", "").replace("-", "").replace(" ", "")
    names = _SYNONYMS | {name: name for name in STORED_KINDS}
    return names.get(word) or names.get(word.removesuffix("s"), typed)


def kind_word(name: str) -> str:
    """Return what errors and alerts call a kind. :func:`kind_name` turns it back."""
    return "trades" if name == TICK.name else name


def readable_kind(name: object) -> Kind:
    """Like :func:`series_kind`, for a read of stored rows, which may also name late states."""
    return LATE_KINDS[name] if isinstance(name, str) and name in LATE_KINDS else series_kind(name)


def series_kind(name: object) -> Kind:
    """Return a kind whose records can be read by time.

    Raises:
        PeerError: INVALID_TOPIC, with the kinds that there are.
    """
    series = {kind.name: kind for kind in KINDS.values() if kind is not GAP}
    if not isinstance(name, str) or name not in series:
        # List the exact names too, because the wire protocol accepts no synonyms.
        names = [one if kind_word(one) == one else f"{one} ({kind_word(one)})" for one in series]
        found = "bars" if name == "ohlc" else f"{name!r:.80}"
        text = f"expected the kind {' or '.join(names)}, got {found}"
        if isinstance(name, str) and name.startswith(("ohlc", "bar")):
            text += "; record bars with bars= or --bars, and read them with history()"
        elif similar := get_close_matches(str(name)[:80].lower(), map(kind_word, series), n=1, cutoff=0.7):
            text += "" if similar[0] == name else f"; did you mean {similar[0]}?"
        raise PeerError(text, code=ErrorCode.INVALID_TOPIC)
    return series[name]
