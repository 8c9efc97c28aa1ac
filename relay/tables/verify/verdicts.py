"""The verdict on one market, data kind and day, and its row in ``market.verdicts``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Literal

from relay.model.ranges import Range, intersect, length_ns
from relay.model.times import format_ns
from relay.tables.check_results import CheckResult, Difference, results_from_json, results_to_json

__all__ = ["ARCHIVE", "CANDLES", "RAW", "VerifiedDay"]

ARCHIVE = "archive"
CANDLES = "candles"
RAW = "raw"
_OF_VALUES = (ARCHIVE, CANDLES, "book", "quotes")
"""These compare times, prices and amounts. The other witnesses only find what is far off."""
_RECALLED = ARCHIVE, RAW
_STORED_DIFFERENCES_MAX = 100


@dataclass(frozen=True, slots=True)
class VerifiedDay:
    """What the witnesses say of one market and data kind.

    Attributes:
        span: a UTC day, or the part of it that was asked for.
        rows: how many are stored; None if a file cannot be read, or if they have changed since a stored verdict.
        digest: of the exchange's values in these rows; None for books, and if a file cannot be read.
        holes: the missing time between the first and the last stored time. It is no difference.
        verified_at_ns: when a stored verdict was made; otherwise 0.
    """

    ticker: str
    kind: str
    span: Range
    rows: int | None
    digest: str | None
    testimonies: tuple[CheckResult, ...]
    holes: tuple[Range, ...] = ()
    verified_at_ns: int = 0

    @property
    def verdict(self) -> Literal["agrees", "differs", "unchecked"]:
        """Rows agree if no witness differs, and witnesses of values have checked most of the stored time."""
        if self.difference_count:
            return "differs"
        return "agrees" if self.witnessed_share > 1 / 2 and not self.has_probable_convention else "unchecked"

    @property
    def exchange(self) -> str:
        """The last part of the ticker."""
        return self.ticker.rpartition(".")[2]

    @property
    def has_probable_convention(self) -> bool:
        """Whether its candles differ in a way that is probably a convention of the exchange."""
        return any(one.excused for one in self.testimonies)

    @property
    def stored_ns(self) -> int:
        """The length of the stored time; that of the span if the rows could not be read."""
        if self.rows is None:
            return length_ns([self.span])
        # Verdicts of 0.5.0 did not note it, but their witness of files has checked that time.
        checked_ns = length_ns(span for one in self.testimonies for span in one.checked)
        return max([checked_ns, *(one.stored_ns for one in self.testimonies)])

    @property
    def witnessed_ns(self) -> int:
        """The length of the time whose values an independent witness has checked."""
        witnesses = (one for one in self.testimonies if one.is_independent and one.witness in _OF_VALUES)
        return length_ns(span for one in witnesses for span in one.checked)

    @property
    def witnessed_share(self) -> float:
        """The share of the stored time whose values an independent witness has checked, from 0 to 1."""
        return self.witnessed_ns / max(1, self.stored_ns)

    @property
    def differences(self) -> list[Difference]:
        """The listed ones of all witnesses, ascending by time."""
        return sorted((one for said in self.testimonies for one in said.differences), key=lambda one: one.time_ns)

    @property
    def difference_count(self) -> int:
        """How many there are, listed or not."""
        return sum(said.difference_count for said in self.testimonies)

    @property
    def differing(self) -> list[Range]:
        """The time that any witness disputes."""
        return intersect(self.span, (one for said in self.testimonies for one in said.differing))

    @property
    def confirmed_share(self) -> float:
        """The largest share of the span that any independent witness has checked, from 0 to 1."""
        return max((self.share_of(one) for one in self.testimonies if one.is_independent), default=0.0)

    def share_of(self, testimony: CheckResult) -> float:
        """Return the share of the time that a witness has checked."""
        return testimony.checked_ns / (self.span.end_ns - self.span.start_ns)

    def testimony(self, witness: str) -> CheckResult | None:
        """Return a witness's account, if it was asked."""
        return next((one for one in self.testimonies if one.witness == witness), None)

    def with_testimony(self, said: CheckResult) -> VerifiedDay:
        """Return it with a witness's account in place of its earlier one."""
        by_witness = {one.witness: one for one in (*self.testimonies, said)}
        return replace(self, testimonies=tuple(by_witness.values()))

    def recalling(self, earlier: VerifiedDay | None) -> VerifiedDay:
        """Add what raw messages and daily files have said. A difference outlives its witness, and other rows."""
        if earlier is None or self.rows == 0:
            return self
        is_same = self.rows is not None and (earlier.rows, earlier.digest) == (self.rows, self.digest)
        day = self
        heard = {one.witness: one for one in self.testimonies}
        for said in (one for one in earlier.testimonies if one.witness in _RECALLED):
            new = heard.get(said.witness)
            if is_same and (new is None or (not new.difference_count and new.checked_ns < said.checked_ns)):
                day = day.with_testimony(said)
            elif said.difference_count:
                day = day.with_testimony(new.with_differences_of(said) if new else said.standing(()))
        return day

    def withdrawn(self, changed: Sequence[Range]) -> VerifiedDay:
        """Return what is left when some time's rows change.

        Differences stay until the day is verified again, except those of that time which would then be recalled.
        """
        said = tuple(one.standing(changed) if one.witness in _RECALLED else one for one in self.testimonies)
        if not any(one.difference_count for one in said):
            said = (CheckResult("rows", silence="they have changed since they were verified"),)
        return replace(self, rows=None, digest=None, testimonies=said, holes=())

    def shortened(self, listed_max: int) -> VerifiedDay:
        """Return it with only the first differences of each witness listed."""
        return replace(self, testimonies=tuple(one.shortened(listed_max) for one in self.testimonies))

    def as_json(self) -> dict[str, Any]:
        """Return what the commands print for ``--json``."""
        witnesses = [
            {
                "witness": said.witness,
                "is_independent": said.is_independent,
                "checked_share": self.share_of(said),
                "silence": said.silence,
                "difference_count": said.difference_count,
                "differences": list(map(asdict, said.differences)),
            }
            for said in self.testimonies
        ]
        return {
            "ticker": self.ticker,
            "kind": self.kind,
            "start": format_ns(self.span.start_ns),
            "end": format_ns(self.span.end_ns),
            "verdict": self.verdict,
            "rows": self.rows,
            "digest": self.digest,
            "missing": [{"start": format_ns(one.start_ns), "end": format_ns(one.end_ns)} for one in self.holes],
            "witnesses": witnesses,
            "witnessed_share": self.witnessed_share,
            "has_probable_convention": self.has_probable_convention,
        }

    def as_row(self) -> dict[str, Any]:
        """Return its row in ``market.verdicts``."""
        return {
            "ticker": self.ticker,
            "kind": self.kind,
            "start_ns": self.span.start_ns,
            "end_ns": self.span.end_ns,
            "verdict": self.verdict,
            "rows": self.rows,
            "digest": self.digest,
            "holes": list(map(asdict, self.holes)),
            "verified_at_ns": self.verified_at_ns,
            "witnesses": results_to_json(self.shortened(_STORED_DIFFERENCES_MAX).testimonies),
        }

    @classmethod
    def of_row(cls, row: Mapping[str, Any]) -> VerifiedDay:
        """Reverse :meth:`as_row`."""
        span = Range(row["start_ns"], row["end_ns"])
        holes = tuple(Range(**one) for one in row["holes"])
        said = results_from_json(row["witnesses"])
        return cls(row["ticker"], row["kind"], span, row["rows"], row["digest"], said, holes, row["verified_at_ns"])
