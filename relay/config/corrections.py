"""A user's corrections of an adapter, for an exchange that has changed an address, a channel or a field."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import NamedTuple

from relay.config.exchanges import registered_exchanges
from relay.model.books.evidence import GONE
from relay.model.kinds.registry import BOOK, KINDS, kind_word

__all__ = ["Correction", "check_consistent", "corrections_of", "parse_correction"]

_LENGTH_MAX = 500
_FORM = re.compile(r"(\w+)(?::([\w-]+))?\s+(\w+)\s+(address|channel|field)\s+(\S+?)\s*->\s*(\S+)", re.IGNORECASE)
_VALUES = {
    "address": re.compile(r"[\w.:/?&=%@~+\[\]-]+", re.ASCII),
    "channel": re.compile(r"[\w.:/@!-]+", re.ASCII),
    "field": re.compile(r"([\w@-]+\.|\*\.){0,15}[\w@-]+", re.ASCII),
}
_KINDS_WITH_GONE_FIELDS = (BOOK.name, "derivative")


class Correction(NamedTuple):
    """What the adapter expects (``old``), and what the exchange has now (``new``).

    Attributes:
        segment: None for all; "spot" also stands for an exchange's main segment.
        subject: "address", "channel" or "field".
    """

    exchange: str
    segment: str | None
    kind: str
    subject: str
    old: str
    new: str

    def __str__(self) -> str:
        segment = "" if self.segment is None else f":{self.segment}"
        return f"{self.exchange}{segment} {kind_word(self.kind)} {self.subject} {self.old} -> {self.new}"

    @property
    def removes_field(self) -> bool:
        """Whether it says that a field is no longer sent."""
        return self.subject == "field" and self.new == GONE

    @property
    def public_text(self) -> str:
        """The text for the status and the tables. It lacks an address, which may contain a key."""
        return str(self).partition(" address ")[0] + " address" if self.subject == "address" else str(self)

    def applies_to(self, exchange: str, segment: str, kind: str) -> bool:
        """Return whether it concerns a feed."""
        return (self.exchange, self.kind) == (exchange, kind) and self.segment in (None, segment or "spot")


def parse_correction(text: str) -> Correction:
    """Read ``EXCHANGE[:SEGMENT] KIND address|channel|field OLD -> NEW``.

    Raises:
        ValueError: with what was expected.
    """
    found = _FORM.fullmatch(text.strip()) if len(text) <= _LENGTH_MAX else None
    if found is None:
        raise ValueError(f"expected EXCHANGE[:SEGMENT] KIND address|channel|field OLD -> NEW, got {text[:100]!r}")
    exchange = found[1].upper()
    if exchange not in registered_exchanges():
        raise ValueError(f"expected a correction of one of {', '.join(registered_exchanges())}, got {exchange}")
    segment = found[2].lower() if found[2] else None
    correction = Correction(exchange, segment, _kind_of(found[3].lower()), found[4].lower(), found[5], found[6])
    for value in (correction.old, correction.new):
        if not _VALUES[correction.subject].fullmatch(value):
            raise ValueError(f"expected a plain {correction.subject} in a correction, got {value!r}; leave out quotes")
    if correction.removes_field and correction.kind not in _KINDS_WITH_GONE_FIELDS:
        raise ValueError(
            f"expected a field that replaces {correction.old}, got {GONE!r}; "
            "only a book's check or a value of a derivative ticker can be done without"
        )
    return correction


def check_consistent(corrections: Sequence[Correction]) -> None:
    """Refuse two corrections that replace the same thing of one feed in different ways.

    Raises:
        ValueError: naming both.
    """
    for one, other in combinations(corrections, 2):
        is_same_segment = None in (one.segment, other.segment) or one.segment == other.segment
        is_same_subject = (one.exchange, one.kind, one.subject, one.old) == (
            other.exchange,
            other.kind,
            other.subject,
            other.old,
        )
        if is_same_segment and is_same_subject and one.new != other.new:
            raise ValueError(
                f"expected one correction of a {one.subject}, got {one.public_text!r} and {other.public_text!r}; "
                "remove one, or name the segment of each"
            )


def corrections_of(texts: Iterable[str], exchange: str, segment: str, kind: str) -> list[Correction]:
    """Return those of some corrections that concern a feed."""
    return [one for one in map(parse_correction, texts) if one.applies_to(exchange, segment, kind)]


def _kind_of(word: str) -> str:
    live = [name for name, kind in KINDS.items() if not kind.no_feed and not kind.published_by]
    for name in live:
        if word.removesuffix("s") in (name, kind_word(name).removesuffix("s")):
            return name
    raise ValueError(f"expected a correction of one of {', '.join(map(kind_word, live))}, got {word!r}")
