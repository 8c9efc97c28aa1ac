"""The result of ``checks.verify``: a verdict for each market, data kind and day."""

from __future__ import annotations

from typing import TYPE_CHECKING

from relay.tables.verify.headlines import format_verdict_summary
from relay.tables.verify.verdicts import VerifiedDay
from relay_client.common.frames import Tabular
from relay_client.common.times import from_ns

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["DataDiffersWarning", "Verification", "VerifiedDay"]


class DataDiffersWarning(UserWarning):
    """A read has touched time in which a stored verdict says that the rows differ from a witness."""


class Verification(list[VerifiedDay], Tabular):
    """A list of :class:`VerifiedDay`, by ticker, day and kind.

    Attributes:
        warnings: after ``fetch=True``, which witnesses could not be had.
    """

    warnings: tuple[str, ...] = ()

    def to_arrow(self) -> pa.Table:
        """Return one row for each verdict."""
        import pyarrow as pa

        time = pa.timestamp("us", tz="UTC")
        witnesses = [", ".join(result.witness for result in one.results if result.checked) for one in self]
        differences = [one.differences for one in self]
        return pa.table(
            {
                "ticker": pa.array([one.ticker for one in self], pa.string()),
                "kind": pa.array([one.kind for one in self], pa.string()),
                "start": pa.array([from_ns(one.span.start_ns) for one in self], time),
                "end": pa.array([from_ns(one.span.end_ns) for one in self], time),
                "verdict": pa.array([one.verdict for one in self], pa.string()),
                "confirmed_share": pa.array([one.confirmed_share for one in self], pa.float64()),
                "witnesses": pa.array(witnesses, pa.string()),
                "differences": pa.array([one.difference_count for one in self], pa.int64()),
                "first_difference": pa.array([str(own[0]) if own else None for own in differences], pa.string()),
                "rows": pa.array([one.rows for one in self], pa.int64()),
                "digest": pa.array([one.digest for one in self], pa.string()),
                "witnessed_share": pa.array([one.witnessed_share for one in self], pa.float64()),
            }
        )

    def _caption(self) -> str:
        return format_verdict_summary(self)

    def _index(self) -> list[str]:
        return ["ticker", "kind", "start"]
