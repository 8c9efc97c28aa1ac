"""The result of a history call: bars as Arrow, pandas, polars, DuckDB or typed values, and what is missing."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import TYPE_CHECKING, Any, overload

from relay.model.ranges import Range, describe, intersect, subtract
from relay.model.scaled import plain_text
from relay_client.common.frames import Numbers, Tabular, row_at
from relay_client.common.preview import Preview
from relay_client.common.times import from_ns
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.outcome import Outcome, RequestStatus
from relay_client.stored.rollup import Origin, Rollup
from relay_client.stored.views import plot_bars
from relay_client.values.bar import Bar

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Bar", "Histories", "History", "Numbers"]

_ROWS_AT_ONCE = 4_096


BAR_COLUMNS = Bar.__slots__
_NUMBERS = ("open", "high", "low", "close", "volume", "quote_volume", "buy_volume", "sell_volume")


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class History(Tabular):
    """Bars of one ticker and period, ascending by start.

    Attributes:
        query: what was asked.
        status: OK; NOT_FOUND without any bar; PARTIAL when something that could have been fetched is missing.
        coverage: the ranges that have been fetched; a covered minute without a bar had no trade.
        missing: ranges that have not been fetched: bars that are open or in the future, and what could not be fetched.
        warning: why something is missing, and which time is outside the market's life; or empty.
        snapshot_id: the snapshot of ``market.ohlc`` that was read; 0 without a table.
        requests: outcomes of the fetches; empty if everything was stored.
        provisional: ranges that were fetched within the exchange's settling time. Their bars are included but may
            still change or appear; they are in neither ``coverage`` nor ``missing``.
        rows_changed: after ``refresh=True``, how many bars are new or have different values.
        is_simulated: it holds bars from a simulated exchange.
        ended_at_ns: the market's end as its exchange states it, if the range reaches beyond that.
    """

    query: HistoryQuery
    status: RequestStatus
    coverage: tuple[Range, ...]
    missing: tuple[Range, ...]
    warning: str
    snapshot_id: int
    requests: tuple[Outcome, ...]
    _bars: pa.Table
    provisional: tuple[Range, ...] = ()
    rows_changed: int = 0
    is_simulated: bool = False
    ended_at_ns: int | None = None

    def __len__(self) -> int:
        return int(self._bars.num_rows)

    def __iter__(self) -> Iterator[Bar]:
        for batch in self._bars.to_batches(max_chunksize=_ROWS_AT_ONCE):
            for row in batch.to_pylist():
                yield _row_to_bar(row)

    @overload
    def __getitem__(self, index: int) -> Bar: ...
    @overload
    def __getitem__(self, index: slice) -> list[Bar]: ...
    def __getitem__(self, index: int | slice) -> Bar | list[Bar]:
        if isinstance(index, slice):
            return [self[one] for one in range(len(self))[index]]
        return _row_to_bar(row_at(self._bars, index))

    def __repr__(self) -> str:
        query = self.query
        missing = f", missing {describe(self.missing)}" if self.missing else ""
        ended = f", ended {from_ns(self.ended_at_ns)}" if self.ended_at_ns else ""
        return (
            f"History({query.ticker}, {query.period_seconds} s, {from_ns(query.start_ns)} to {from_ns(query.end_ns)}: "
            f"{len(self)} {'simulated ' if self.is_simulated else ''}bars, {self.status}{missing}{ended})"
        )

    @property
    def digest(self) -> str:
        """A digest of the bars' starts, prices and volumes, which tells whether a backtest's data have changed."""
        from relay.tables.rows.digests import bars_digest

        return bars_digest(self._bars, self.query.period_seconds)

    def head(self, count: int) -> list[Bar]:
        """Return the first bars."""
        return [_row_to_bar(row) for row in self._bars.slice(0, count).to_pylist()]

    def tail(self, count: int) -> list[Bar]:
        """Return the last bars, ascending."""
        return [_row_to_bar(row) for row in self._bars.slice(max(0, len(self) - count)).to_pylist()]

    def rolled_up(self, period: str | int, *, origin: Origin | None = None) -> History:
        """Return bars of a longer period. One that these bars cover only in part is reported as missing.

        Bars are grouped by time, not by count. Sessions that follow daylight saving time are not supported.

        Args:
            period: a multiple of this history's period (``1d`` out of ``1h``).
            origin: shifts the grid; with ``5h``, days begin at 05:00 UTC. A multiple of this history's period, and
                shorter than the new one.

        Raises:
            SettingsError: INVALID_PERIOD: the period or the origin is not allowed.
        """
        rollup = Rollup(self.query.period_seconds, period, origin)
        asked = Range(self.query.start_ns, self.query.end_ns)
        wanted = rollup.buckets([asked])
        covered = rollup.buckets(intersect(asked, self.coverage))
        known = rollup.buckets(intersect(asked, (*self.coverage, *self.provisional)))
        provisional = tuple(part for span in known for part in subtract(span, covered))
        bars = rollup.bars(self._bars, buckets=known, provisional=provisional)
        missing = tuple(subtract(wanted[0], known)) if wanted else self.missing
        status = RequestStatus.OK if len(bars) else RequestStatus.NOT_FOUND
        return replace(
            self,
            query=replace(self.query, period_seconds=rollup.period_seconds, limit=None),
            status=RequestStatus.PARTIAL if missing else status,
            coverage=tuple(covered),
            provisional=provisional,
            missing=missing,
            _bars=bars,
        )

    def to_arrow(self) -> pa.Table:
        """Return the Arrow table: prices and volumes are decimal(38,18), start is a UTC timestamp."""
        return self._bars

    def plot(self) -> Any:
        """Draw candles and volume, with missing and provisional ranges shaded; return the price ``Axes``.

        Raises:
            SettingsError: MISSING_EXTRA; the extra ``plot`` is not installed.
        """
        shaded = {"missing": self.missing, "provisional": self.provisional}
        return plot_bars(self._numbered("float"), self.query, shaded)

    def _caption(self) -> str:
        provisional = f" Provisional: {describe(self.provisional)}" if self.provisional else ""
        return Tabular._caption(self) + provisional

    def _index(self) -> list[str]:
        return ["start"]

    def _is_arrow_backed(self) -> bool:
        return False


class Histories(dict[str, History], Tabular):
    """The histories of several tickers, by ticker. As a DataFrame they are indexed by ticker and start.

    Attributes:
        unknown: the tickers that are neither listed nor stored. Their histories are empty, with a ``warning``.
    """

    unknown: tuple[str, ...] = ()

    @property
    def status(self) -> RequestStatus:
        """The status that all histories share, or PARTIAL."""
        statuses = {history.status for history in self.values()}
        return statuses.pop() if len(statuses) == 1 else RequestStatus.PARTIAL

    def __repr__(self) -> str:
        unknown = f", unknown: {', '.join(self.unknown)}" if self.unknown else ""
        return f"Histories({list(self.values())}{unknown})"

    def to_arrow(self) -> pa.Table:
        import pyarrow as pa

        return pa.concat_tables(history.to_arrow() for history in self.values())

    def _preview(self) -> Preview:
        return Tabular._preview(self) if self else Preview(self._caption(), [])

    def _caption(self) -> str:
        partial = [ticker for ticker, one in self.items() if one.missing]
        missing = f", missing time in {len(partial):,}, such as {partial[0]}" if partial else ""
        simulated = "simulated " if any(one.is_simulated for one in self.values()) else ""
        return f"Histories({len(self):,} tickers: {sum(map(len, self.values())):,} {simulated}bars{missing})"

    def _index(self) -> list[str]:
        return ["ticker", "start"]

    def _is_arrow_backed(self) -> bool:
        return False


def _row_to_bar(row: dict[str, Any]) -> Bar:
    for name in _NUMBERS:
        if row[name] is not None:
            row[name] = Decimal(plain_text(row[name]))
    return Bar(**row)
