"""What is stored, for each ticker, data kind and period."""

from __future__ import annotations

from dataclasses import replace
from operator import methodcaller
from typing import TYPE_CHECKING

from relay.protocol.recordings import BARS
from relay.tables.port import StoredSeries
from relay_client.common.arguments import canonical_kind_name, checked_stored_kind
from relay_client.common.flow import Flow
from relay_client.common.frames import Tabular
from relay_client.common.times import TimeLike, from_ns, parse_time_ns
from relay_client.market_flows import check_readable
from relay_client.stored.lives import cover_holes_after_market_end
from relay_client.ticker_lists import Tickers, expand_assets

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.connection.context import ClientContext

__all__ = ["Inventory", "read_inventory", "read_series"]

_GRADE_COLUMNS = ("proved", "checked", "received")


class Inventory(list[StoredSeries], Tabular):
    """A list of :class:`StoredSeries`, ascending by ticker, kind and period."""

    def to_arrow(self) -> pa.Table:
        """Return one row for each series. ``proved``, ``checked`` and ``received`` are the shares of its ``grades``."""
        import pyarrow as pa

        time = pa.timestamp("us", tz="UTC")
        shares = [one.grades.shares() for one in self]
        return pa.table(
            {
                "ticker": pa.array([one.ticker for one in self], pa.string()),
                "kind": pa.array([one.kind for one in self], pa.string()),
                "period_seconds": pa.array([one.period_seconds for one in self], pa.int32()),
                "start": pa.array([from_ns(one.span.start_ns) for one in self], time),
                "end": pa.array([from_ns(one.span.end_ns) for one in self], time),
                "rows": pa.array([one.rows for one in self], pa.int64()),
                "size_bytes": pa.array([one.size_bytes for one in self], pa.int64()),
                "completeness": pa.array([one.completeness for one in self], pa.float64()),
                "sources": pa.array([", ".join(source.name for source in one.sources) for one in self], pa.string()),
                **{name: pa.array([one[name] for one in shares], pa.float64()) for name in _GRADE_COLUMNS},
            }
        )

    def _caption(self) -> str:
        return f"{len(self):,} stored series"

    def _index(self) -> list[str]:
        return ["ticker", "kind", "period_seconds"]


def read_inventory(
    context: ClientContext, tickers: Tickers, *, kind: str | None, since: TimeLike | None, timeout_s: float | None
) -> Flow[Inventory]:
    """Read the inventory as the public result type, whose ranges are tuples."""
    found = yield from read_series(context, tickers, kind=kind, since=since, with_grades=True, timeout_s=timeout_s)
    found = yield from cover_holes_after_market_end(context, found)
    return Inventory(map(_with_tuples, found))


def read_series(
    context: ClientContext,
    tickers: Tickers,
    *,
    kind: str | None = None,
    since: TimeLike | None = None,
    with_grades: bool = False,
    timeout_s: float | None,
) -> Flow[list[StoredSeries]]:
    """Read the inventory; a single ticker that is neither stored nor listed raises UNKNOWN_SYMBOL."""
    context.session.check_usable()
    name = "" if kind is None else BARS if canonical_kind_name(kind) == BARS else checked_stored_kind(kind).name
    since_ns = 0 if since is None else parse_time_ns(since, what="since")
    patterns = yield from expand_assets(context, tickers, timeout_s=timeout_s)
    found: dict[tuple[str, str, int], StoredSeries] = {}
    for pattern in patterns:
        read = methodcaller("inventory", pattern, kind=name, since_ns=since_ns, with_grades=with_grades)
        own: list[StoredSeries] = yield from context.read(read, timeout_s=timeout_s)
        if not own and "*" not in pattern:
            yield from check_readable(context, pattern, timeout_s=timeout_s)
        found |= {(one.ticker, one.kind, one.period_seconds): one for one in own}
    return [found[key] for key in sorted(found)]


def _with_tuples(series: StoredSeries) -> StoredSeries:
    return replace(
        series,
        covered=tuple(series.covered),
        provisional=tuple(series.provisional),
        from_ticks=tuple(series.from_ticks),
        proved=tuple(series.proved),
        checked=tuple(series.checked),
        incomplete=tuple(series.incomplete),
        sources=tuple(replace(one, ranges=tuple(one.ranges)) for one in series.sources),
    )
