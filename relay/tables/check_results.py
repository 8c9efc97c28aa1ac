"""What a witness says of the stored rows of one market."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from relay.model.periods import MINUTE_NS
from relay.model.ranges import ALL_TIME, Range, common, length_ns, minute_of, subtract, union
from relay.model.times import format_ns

__all__ = [
    "CheckResult",
    "Difference",
    "DifferenceCollector",
    "MovedVolume",
    "results_from_json",
    "results_to_json",
]

_LISTED_MAX = 10_000


@dataclass(frozen=True, slots=True)
class Difference:
    """A place where the stored rows and a witness disagree. Either may be wrong.

    Attributes:
        time_ns: where it begins; for candles, the start of the minute.
        what: the value that differs, such as "volume".
        stored, witnessed: both values as text.
    """

    time_ns: int
    what: str
    stored: str
    witnessed: str

    def __str__(self) -> str:
        return f"{format_ns(self.time_ns)} {self.what}: stored {self.stored}; witness {self.witnessed}"


@dataclass(frozen=True, slots=True)
class MovedVolume:
    """Volume that the candles count in a neighboring minute.

    Attributes:
        share, is_proved: see :class:`~relay.model.candles.cancelling.Cancellation`.
        reported_share: the size in the last notice of the exchange's convention; 0 until a night has decided on it.
    """

    share: float
    is_proved: bool
    reported_share: float = 0.0


@dataclass(frozen=True, slots=True)
class CheckResult:
    """One witness's account of a market, a data kind and a day.

    Attributes:
        checked: the time about which it could speak.
        silence: why it could not speak, if ``checked`` is empty.
        is_independent: it came from the exchange by another way. Other witnesses can find a fault, but confirm nothing.
        unlisted: how many more differences there are.
        disputed: time that differs beyond the minutes of the listed differences.
        stored_ns: the length of the stored time that it was asked about, or 0 if that was not noted.
        basis: a fingerprint of the witness's own data, which tells whether it is worth asking again.
        moved: is set if all differences cancel over neighboring minutes.
        excused: its account before its differences were put down to a probable convention.
    """

    witness: str
    checked: tuple[Range, ...] = ()
    differences: tuple[Difference, ...] = ()
    silence: str = ""
    is_independent: bool = True
    unlisted: int = 0
    disputed: tuple[Range, ...] = ()
    stored_ns: int = 0
    basis: str = ""
    moved: MovedVolume | None = None
    excused: CheckResult | None = None

    @property
    def checked_ns(self) -> int:
        """The length of ``checked``."""
        return length_ns(self.checked)

    @property
    def difference_count(self) -> int:
        """The listed differences and the others."""
        return len(self.differences) + self.unlisted

    @property
    def differing(self) -> list[Range]:
        """All time that differs, in whole minutes or more."""
        return union([*self.disputed, *(minute_of(one.time_ns) for one in self.differences)])

    def limited_to(self, stored: Iterable[Range]) -> CheckResult:
        """Return it without the checked time that is not stored."""
        checked = tuple(common(self.checked, stored))
        silence = "none of that time is proved to be stored" if self.checked and not checked else self.silence
        return replace(self, checked=checked, silence=silence)

    def standing(self, settled: Sequence[Range]) -> CheckResult:
        """Return only its differences outside some time. Those that are not listed are known by their minutes."""
        listed = tuple(one for one in self.differences if subtract(Range(one.time_ns, one.time_ns + 1), settled))
        minutes = union(Range(minute_of(one.start_ns).start_ns, minute_of(one.end_ns - 1).end_ns) for one in settled)
        disputed = tuple(common(self.disputed, subtract(ALL_TIME, minutes)))
        unlisted = self.unlisted if disputed else 0
        silence = "the day has changed since it spoke"
        return replace(self, checked=(), differences=listed, silence=silence, unlisted=unlisted, disputed=disputed)

    def with_differences_of(self, earlier: CheckResult) -> CheckResult:
        """Add the differences of an earlier account, in the time of which this one says nothing."""
        left = earlier.standing([*self.checked, *self.differing])
        listed = tuple(sorted((*self.differences, *left.differences), key=lambda one: one.time_ns))
        disputed = tuple(union([*self.disputed, *left.disputed]))
        return replace(self, differences=listed, unlisted=self.unlisted + left.unlisted, disputed=disputed)

    def extended(self, later: CheckResult) -> CheckResult:
        """Add its account of other time."""
        both = later.with_differences_of(self.shortened(_LISTED_MAX))
        checked = tuple(union([*self.checked, *later.checked]))
        return replace(both, checked=checked, silence="" if checked else later.silence)

    def shortened(self, listed_max: int) -> CheckResult:
        """Return it with only its first differences listed."""
        listed = self.differences[:listed_max]
        return replace(
            self, differences=listed, unlisted=self.difference_count - len(listed), disputed=tuple(self.differing)
        )

    def as_dict(self) -> dict[str, Any]:
        """Return its fields for JSON."""
        return asdict(self)

    @classmethod
    def of_dict(cls, fields: Mapping[str, Any]) -> CheckResult:
        """Reverse :meth:`as_dict`. Fields of a later release are ignored."""
        moved = fields.get("moved")
        excused = fields.get("excused")
        return cls(
            fields["witness"],
            tuple(Range(one["start_ns"], one["end_ns"]) for one in fields["checked"]),
            tuple(Difference(*(one[name] for name in Difference.__slots__)) for one in fields["differences"]),
            fields["silence"],
            fields["is_independent"],
            fields["unlisted"],
            tuple(Range(one["start_ns"], one["end_ns"]) for one in fields["disputed"]),
            fields.get("stored_ns", 0),
            fields.get("basis", ""),
            MovedVolume(*(moved[name] for name in MovedVolume.__slots__)) if moved else None,
            cls.of_dict(excused) if excused else None,
        )


class DifferenceCollector:
    """Collects differences in bounded memory. Of a flood it lists the first in each minute, and counts the others."""

    def __init__(self) -> None:
        self._listed: list[Difference] = []
        self._minutes = set[int]()
        self._unlisted = 0

    def admits(self, time_ns: int) -> bool:
        """Return whether a difference at this time is wanted for :meth:`add`. If not, it is counted."""
        is_wanted = len(self._listed) < _LISTED_MAX or time_ns // MINUTE_NS not in self._minutes
        self._unlisted += not is_wanted
        return is_wanted

    def add(self, difference: Difference) -> None:
        """List a difference that was admitted."""
        self._listed.append(difference)
        self._minutes.add(difference.time_ns // MINUTE_NS)

    def testimony(self, witness: str, checked: Iterable[Range], silence: str, *, is_independent: bool) -> CheckResult:
        """Return the result. ``silence`` is used if nothing was checked."""
        ranges = tuple(union(checked))
        differences = tuple(sorted(self._listed, key=lambda one: one.time_ns))
        return CheckResult(witness, ranges, differences, "" if ranges else silence, is_independent, self._unlisted)


def results_to_json(testimonies: Iterable[CheckResult]) -> str:
    """Return testimonies as JSON."""
    return json.dumps([one.as_dict() for one in testimonies], separators=(",", ":"))


def results_from_json(text: str) -> tuple[CheckResult, ...]:
    """Reverse :func:`results_to_json`."""
    return tuple(map(CheckResult.of_dict, json.loads(text)))
