"""The result of ``checks.verify``: a verdict for each market, data kind and day."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from relay.protocol.ranges import Range
from relay_client.common.frames import Tabular
from relay_client.common.times import from_ns

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.verify.testimony import Difference, Testimony

__all__ = ["Verification", "VerifiedDay"]


@dataclass(frozen=True, slots=True)
class VerifiedDay:
    """What the witnesses say of one market and data kind.

    Attributes:
        span: a UTC day, or the part of it that was asked for.
        rows: how many are stored; None if a file cannot be read.
        digest: of the exchange's values in these rows; None for books, and if a file cannot be read.
    """

    ticker: str
    kind: str
    span: Range
    rows: int | None
    digest: str | None
    testimonies: tuple[Testimony, ...]

    @property
    def verdict(self) -> Literal["agrees", "differs", "unchecked"]:
        """Rows agree if no witness differs, and an independent one has spoken, if only for a minute."""
        if self.differences:
            return "differs"
        return "agrees" if self.confirmed_share else "unchecked"

    @property
    def differences(self) -> list[Difference]:
        """Those of all witnesses, ascending by time."""
        return sorted((one for said in self.testimonies for one in said.differences), key=lambda one: one.time_ns)

    @property
    def confirmed_share(self) -> float:
        """The largest share of the time that an independent witness has checked, from 0 to 1."""
        return max((self.share_of(one) for one in self.testimonies if one.is_independent), default=0.0)

    def share_of(self, testimony: Testimony) -> float:
        """Return the share of the time that a witness has checked."""
        return testimony.checked_ns / (self.span.end_ns - self.span.start_ns)


class Verification(list[VerifiedDay], Tabular):
    """A list of :class:`VerifiedDay`, by ticker, day and kind."""

    def to_arrow(self) -> pa.Table:
        """Return one row for each verdict."""
        import pyarrow as pa

        time = pa.timestamp("us", tz="UTC")
        spoken = [", ".join(said.witness for said in one.testimonies if said.checked) for one in self]
        differences = [one.differences for one in self]
        return pa.table(
            {
                "ticker": pa.array([one.ticker for one in self], pa.string()),
                "kind": pa.array([one.kind for one in self], pa.string()),
                "start": pa.array([from_ns(one.span.start_ns) for one in self], time),
                "end": pa.array([from_ns(one.span.end_ns) for one in self], time),
                "verdict": pa.array([one.verdict for one in self], pa.string()),
                "confirmed_share": pa.array([one.confirmed_share for one in self], pa.float64()),
                "witnesses": pa.array(spoken, pa.string()),
                "differences": pa.array(list(map(len, differences)), pa.int64()),
                "first_difference": pa.array([str(own[0]) if own else None for own in differences], pa.string()),
                "rows": pa.array([one.rows for one in self], pa.int64()),
                "digest": pa.array([one.digest for one in self], pa.string()),
            }
        )

    def _caption(self) -> str:
        verdicts = [one.verdict for one in self]
        return ", ".join(f"{name}: {verdicts.count(name):,}" for name in ("agrees", "differs", "unchecked"))

    def _index(self) -> list[str]:
        return ["ticker", "kind", "start"]
