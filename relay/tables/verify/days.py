"""The loop over markets and days that ``relay verify``, the nightly run and the Spark job share."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby, islice

from relay.errors import RelayError
from relay.model.kinds.registry import KINDS
from relay.tables.check_results import CheckResult
from relay.tables.port import TableReader
from relay.tables.verify.market_check import verify_market
from relay.tables.verify.plan import MarketDay
from relay.tables.verify.units import DayVolume
from relay.tables.verify.verdicts import VerifiedDay

__all__ = ["MarketGuard", "batch_markets_by_day", "verdicts_by_market", "verify_days"]

MarketGuard = Callable[[MarketDay, Callable[[], list[VerifiedDay]]], list[VerifiedDay]]
"""Is given a market's day and the function that verifies it. It returns verdicts even if that function fails."""
_MARKETS_AT_ONCE = 100


def batch_markets_by_day(days: Sequence[MarketDay]) -> Iterator[list[MarketDay]]:
    """Group consecutive markets of the same day, so that a file which they share is checked once."""
    for _, same in groupby(days, lambda one: one.span):
        while batch := list(islice(same, _MARKETS_AT_ONCE)):
            yield batch


def verify_days(
    tables: TableReader, days: Sequence[MarketDay], volumes: Mapping[str, DayVolume] | None = None
) -> list[VerifiedDay]:
    """Return all of :func:`verdicts_by_market` in one list."""
    return [verdict for verdicts in verdicts_by_market(tables, days, volumes=volumes) for verdict in verdicts]


def verdicts_by_market(
    tables: TableReader,
    days: Sequence[MarketDay],
    *,
    volumes: Mapping[str, DayVolume] | None = None,
    guard: MarketGuard | None = None,
) -> Iterator[list[VerifiedDay]]:
    """Yield the verdicts of each market's day in turn. Its rows are read only when the caller asks for it.

    Args:
        volumes: by ticker, the exchange's present 24 h volume.
        guard: handles the failure of a single market. Without it, the first error is raised.
    """
    for batch in batch_markets_by_day(days):
        try:
            files = _check_files(tables, batch)
        except RelayError:
            if guard is None:
                raise
            # Each market then checks its own files, so that only the affected ones fail.
            files = {}
        for day in batch:
            verify = partial(_verify_day, tables, day, files.get(day.ticker), (volumes or {}).get(day.ticker))
            yield guard(day, verify) if guard else verify()


def _verify_day(
    tables: TableReader, day: MarketDay, files: Mapping[str, CheckResult] | None, volume: DayVolume | None
) -> list[VerifiedDay]:
    files = files or _check_files(tables, [day])[day.ticker]
    return list(verify_market(tables, day, files, volume))


def _check_files(tables: TableReader, batch: Sequence[MarketDay]) -> dict[str, dict[str, CheckResult]]:
    """Check a batch's data files, and return the results by ticker and kind."""
    files: dict[str, dict[str, CheckResult]] = {day.ticker: {} for day in batch}
    for kind in KINDS.values():
        if tickers := [day.ticker for day in batch if kind.name in day.kinds - day.skipped]:
            results = tables.check_data_files(kind, tickers, within=batch[0].span)
            for ticker, one in zip(tickers, results, strict=True):
                files[ticker][kind.name] = one
    return files
