"""Finds the stored verdicts that are out of date, so that only their rows are read again."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pyarrow.compute as pc

from relay.errors import RelayError
from relay.model.kinds.registry import KINDS, TICK
from relay.model.ranges import Range
from relay.tables.check_results import CheckResult, Difference
from relay.tables.errors import unreadable_file_in_error
from relay.tables.port import SeriesRange
from relay.tables.reader import LocalTableReader
from relay.tables.verify.candles import StoredCandles, read_candles
from relay.tables.verify.day_contents import DayContents
from relay.tables.verify.verdicts import CANDLES, VerifiedDay

__all__ = ["FAILURE", "has_other_rows", "is_withdrawn", "names_a_file", "with_other_candles", "with_other_files"]

FAILURE = "failure"
"""The witness name of the result that records why a market's verification failed."""
_MARKETS_AT_ONCE = 100


def is_withdrawn(verdict: VerifiedDay) -> bool:
    """Return whether a verdict's rows were changed, or could not be read because of another day's file."""
    return (
        verdict.rows is None
        and not _file_damage_differences(verdict.result_of("files"))
        and not verdict.result_of(FAILURE)
    )


def names_a_file(verdict: VerifiedDay) -> bool:
    """Return whether a verdict reports a damaged or lost file of its own series."""
    return bool(_file_damage_differences(verdict.result_of("files")))


def has_other_rows(verdict: VerifiedDay, contents: DayContents) -> bool:
    """Return whether the day's row count has changed since a verdict was made.

    Replaced rows need no check here, because replacing them withdraws the verdict.
    """
    series = contents.series.get((verdict.ticker, verdict.kind))
    return verdict.rows not in (None, series.rows if series else 0)


def with_other_files(tables: LocalTableReader, verdicts: Sequence[VerifiedDay]) -> Iterator[VerifiedDay]:
    """Check the files of some verdicts on one day. Yield those of which a file was damaged or restored since."""
    for kind in {one.kind for one in verdicts}:
        own = [one for one in verdicts if one.kind == kind]
        results = tables.check_data_files(KINDS[kind], [one.ticker for one in own], within=own[0].span)
        for verdict, files in zip(own, results, strict=True):
            earlier = verdict.result_of("files") or CheckResult("files")
            if files.difference_count != earlier.difference_count or not _file_damage_differences(
                earlier
            ) <= _file_damage_differences(files):
                yield verdict


def with_other_candles(tables: LocalTableReader, verdicts: Sequence[VerifiedDay]) -> Iterator[VerifiedDay]:
    """Yield the verdicts on one day's trades whose candles were fetched, replaced, damaged or restored since."""
    of_trades = (one for one in verdicts if one.kind == TICK.name and one.rows is not None)
    compared = [(one, result) for one in of_trades if (result := one.result_of(CANDLES)) is not None]
    for start in range(0, len(compared), _MARKETS_AT_ONCE):
        some = compared[start : start + _MARKETS_AT_ONCE]
        fingerprints = _candle_fingerprints(tables, [one.ticker for one, _ in some], some[0][0].span)
        for verdict, result in some:
            may_differ = _file_damage_differences(result) or fingerprints.get(verdict.ticker) != result.basis
            if may_differ and _have_candles_changed(tables, verdict, result):
                yield verdict


def _candle_fingerprints(tables: LocalTableReader, tickers: Sequence[str], span: Range) -> dict[str, str]:
    """Return the fingerprints of several markets' candles from one scan, or none if a file is damaged."""
    try:
        covered = tables.coverage_of([SeriesRange(ticker, 60, span) for ticker in tickers])
        rows = tables.bar_fetches(tickers, 60, within=span)
    except RelayError as error:
        if unreadable_file_in_error(error) is None:
            raise
        return {}
    return {
        ticker: StoredCandles(rows.filter(pc.equal(rows["ticker"], ticker)), own).fingerprint()
        for ticker, own in zip(tickers, covered, strict=True)
    }


def _have_candles_changed(tables: LocalTableReader, verdict: VerifiedDay, result: CheckResult) -> bool:
    try:
        fingerprint = read_candles(tables, verdict.ticker, verdict.span).fingerprint()
    except RelayError as error:
        if unreadable_file_in_error(error) is None:
            raise
        return not _file_damage_differences(result)
    return bool(_file_damage_differences(result)) or fingerprint != result.basis


def _file_damage_differences(result: CheckResult | None) -> set[Difference]:
    return {one for one in result.differences if one.what == "file"} if result else set()
