"""The result of comparing one market's stored rows with a witness, which is another source of the same data."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from relay.model.candles.shifted_trades import ShiftedTrades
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
_SHIFTS_MIN = 2
"""Where most trades have the same amount, one excess is often explained by chance."""
_JSON_KEYS = {"original": "excused"}
"""The fields that have another name in ``market.verdicts``."""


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
        reported_share: the share of moved volume that was last notified as a probable convention of the exchange's
            candles; 0 until a nightly run has set it.
    """

    share: float
    is_proved: bool
    reported_share: float = 0.0


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of checking a market, a data kind and a day against one witness.

    Attributes:
        checked: the time that was compared.
        silence: the same as ``skip_reason``. The constructor and the stored JSON use this name.
        is_independent: the witness came from the exchange by another channel. Only then can it confirm rows.
        unlisted: how many more differences there are.
        disputed: further time ranges in which the two sources differ, besides the minutes of the listed differences.
        stored_ns: the length of the stored time that was to be checked, or 0 if that is not known.
        basis: a fingerprint of the witness's data. The check is repeated when it changes.
        moved: is set if all differences cancel over neighboring minutes.
        original: the result before its differences were attributed to a probable convention.
        agreed_minutes: how many minutes with trades equal their candles; 0 in verdicts from before 0.7.0.
        shifted: is set if a volume differs from its candle.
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
    original: CheckResult | None = None
    agreed_minutes: int = 0
    shifted: ShiftedTrades | None = None

    @classmethod
    def skipped(cls, witness: str, reason: str, *, is_independent: bool = True) -> CheckResult:
        """Return the result of a check that could not be run."""
        return cls(witness, silence=reason, is_independent=is_independent)

    @property
    def skip_reason(self) -> str:
        """Why nothing could be compared, if ``checked`` is empty."""
        return self.silence

    @property
    def checked_ns(self) -> int:
        """The length of ``checked``."""
        return length_ns(self.checked)

    @property
    def difference_count(self) -> int:
        """The number of differences, listed or not."""
        return len(self.differences) + self.unlisted

    @property
    def differing(self) -> list[Range]:
        """All time that differs, in whole minutes or more."""
        return union([*self.disputed, *(minute_of(one.time_ns) for one in self.differences)])

    @property
    def doubtful(self) -> list[Range]:
        """The time that differs, and that in which a lost trade could be the cause."""
        return union([*self.differing, *(self.shifted.doubtful if self.shifted else ())])

    @property
    def shifts_trades(self) -> bool:
        """Whether the candles count trades in adjacent minutes, and that explains at least half of the time."""
        if self.shifted is None or self.shifted.excesses < _SHIFTS_MIN:
            return False
        return 2 * length_ns(self.shifted.unexplained) <= self.checked_ns

    def with_checked(self, checked: tuple[Range, ...], skip_reason: str) -> CheckResult:
        """Return a copy with other checked time, and the reason if there is none."""
        return replace(self, checked=checked, silence=skip_reason)

    def limited_to(self, stored: Iterable[Range]) -> CheckResult:
        """Return a copy whose checked time is limited to the stored time."""
        checked = tuple(common(self.checked, stored))
        skip_reason = "none of that time is proved to be stored" if self.checked and not checked else self.skip_reason
        return self.with_checked(checked, skip_reason)

    def standing(self, settled: Sequence[Range]) -> CheckResult:
        """Return a copy with no checked time, and only the differences outside ``settled``.

        Unlisted differences have no exact time, so they stay as long as any disputed minute is left.
        """
        listed = tuple(one for one in self.differences if subtract(Range(one.time_ns, one.time_ns + 1), settled))
        minutes = union(Range(minute_of(one.start_ns).start_ns, minute_of(one.end_ns - 1).end_ns) for one in settled)
        disputed = tuple(common(self.disputed, subtract(ALL_TIME, minutes)))
        unlisted = self.unlisted if disputed else 0
        outdated = self.with_checked((), "the day has changed since this check")
        return replace(outdated, differences=listed, unlisted=unlisted, disputed=disputed)

    def with_differences_of(self, earlier: CheckResult) -> CheckResult:
        """Add an earlier result's differences in the time that this result does not cover."""
        left = earlier.standing([*self.checked, *self.differing])
        listed = tuple(sorted((*self.differences, *left.differences), key=lambda one: one.time_ns))
        disputed = tuple(union([*self.disputed, *left.disputed]))
        return replace(self, differences=listed, unlisted=self.unlisted + left.unlisted, disputed=disputed)

    def extended(self, later: CheckResult) -> CheckResult:
        """Merge this result with the same witness's result for another part of the day."""
        both = later.with_differences_of(self.shortened(_LISTED_MAX))
        checked = tuple(union([*self.checked, *later.checked]))
        return both.with_checked(checked, "" if checked else later.skip_reason)

    def shortened(self, listed_max: int) -> CheckResult:
        """Return a copy that lists only the first differences, and counts the others."""
        listed = self.differences[:listed_max]
        return replace(
            self, differences=listed, unlisted=self.difference_count - len(listed), disputed=tuple(self.differing)
        )

    def as_dict(self) -> dict[str, Any]:
        """Return its fields for JSON."""
        return asdict(self, dict_factory=lambda fields: {_JSON_KEYS.get(name, name): value for name, value in fields})

    @classmethod
    def of_dict(cls, fields: Mapping[str, Any]) -> CheckResult:
        """Reverse :meth:`as_dict`. Fields of a later release are ignored."""
        moved = fields.get("moved")
        shifted = fields.get("shifted")
        original = fields.get(_JSON_KEYS["original"])
        return cls(
            fields["witness"],
            _ranges_of(fields["checked"]),
            tuple(Difference(*(one[name] for name in Difference.__slots__)) for one in fields["differences"]),
            fields["silence"],
            fields["is_independent"],
            fields["unlisted"],
            _ranges_of(fields["disputed"]),
            fields.get("stored_ns", 0),
            fields.get("basis", ""),
            MovedVolume(*(moved[name] for name in MovedVolume.__slots__)) if moved else None,
            cls.of_dict(original) if original else None,
            fields.get("agreed_minutes", 0),
            _shifted_trades_of(shifted) if shifted else None,
        )


class DifferenceCollector:
    """Collects differences in bounded memory.

    Beyond a limit, it lists the first difference of each minute and only counts the others.
    """

    def __init__(self) -> None:
        self._listed: list[Difference] = []
        self._minutes = set[int]()
        self._unlisted = 0

    def admits(self, time_ns: int) -> bool:
        """Return whether there is room to :meth:`add` a difference at this time. If not, count it as unlisted."""
        is_wanted = len(self._listed) < _LISTED_MAX or time_ns // MINUTE_NS not in self._minutes
        self._unlisted += not is_wanted
        return is_wanted

    def add(self, difference: Difference) -> None:
        """List a difference that was admitted."""
        self._listed.append(difference)
        self._minutes.add(difference.time_ns // MINUTE_NS)

    def result(self, witness: str, checked: Iterable[Range], skip_reason: str, *, is_independent: bool) -> CheckResult:
        """Return the result. ``skip_reason`` is used if nothing was checked."""
        ranges = tuple(union(checked))
        differences = tuple(sorted(self._listed, key=lambda one: one.time_ns))
        return CheckResult(witness, ranges, differences, "" if ranges else skip_reason, is_independent, self._unlisted)


def results_to_json(results: Iterable[CheckResult]) -> str:
    """Return results as JSON."""
    return json.dumps([one.as_dict() for one in results], separators=(",", ":"))


def results_from_json(text: str) -> tuple[CheckResult, ...]:
    """Reverse :func:`results_to_json`."""
    return tuple(map(CheckResult.of_dict, json.loads(text)))


def _ranges_of(listed: Iterable[Mapping[str, int]]) -> tuple[Range, ...]:
    return tuple(Range(one["start_ns"], one["end_ns"]) for one in listed)


def _shifted_trades_of(fields: Mapping[str, Any]) -> ShiftedTrades:
    ranges = (_ranges_of(fields.get(name, ())) for name in ("unexplained", "short", "doubtful"))
    return ShiftedTrades(fields["excesses"], *ranges)
