"""Compares bars: a fetched one with the exchange's candle, and one that was built with the sum of the true trades."""

from collections import defaultdict

from ingestors.simulation.candle_pages import oldest_candles
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.records import VisibilityCutoff
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.ranges import Range
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series
from tests.upgrade.comparison.rows import Row, compare_rows, spans_of
from tests.upgrade.comparison.truth import Truth

MARKED = "a bar is marked as open or incomplete, so its values are not compared (docs/data.md)"
_VALUES = ("open", "high", "low", "close", "volume")


def compare_bars(series: Series, stored: list[dict], truth: Truth, claim: Claim) -> None:
    """The guides store other periods too. Only the recorded 1m bars are due."""
    by_period = defaultdict(list, {60: []})
    for row in stored:
        by_period[row["period_seconds"]].append(row)
    for seconds, rows in by_period.items():
        due = claim if seconds == 60 else Claim(claim.span, [(claim.span.start_ns, claim.span.end_ns)])
        _compare_period(series, rows, truth, due, seconds)


def _compare_period(series: Series, stored: list[dict], truth: Truth, claim: Claim, seconds: int) -> None:
    rows = [Row(start_ns(one), start_ns(one), tuple(one[name] for name in _VALUES)) for one in stored]
    spans = spans_of((row.time_ns for row in rows), claim, seconds * SECOND_NS)
    candles = _true_bars(truth, spans, seconds, truth.exchange)
    sums = _true_bars(truth, spans, seconds, "")
    # A period without trades needs no bar, although the exchange shows a flat one.
    true = {key: row for key, row in candles.items() if row.values[-1]}
    for one, row in zip(stored, rows, strict=True):
        if one["incomplete"] or not one["is_final"]:
            series.exempt(MARKED)
            true[row.key] = row
        elif row.key in candles:
            true[row.key] = (candles if one["is_fetched"] else sums)[row.key]
    compare_rows(series, rows, true.values(), claim, seconds * SECOND_NS)


def start_ns(bar: dict) -> int:
    return round(bar["start"].timestamp()) * SECOND_NS


def _true_bars(truth: Truth, spans: list[Range], seconds: int, exchange: str) -> dict[int, Row]:
    """With an exchange, the bars follow its conventions."""
    bars = {}
    for span in spans:
        candles = oldest_candles(
            truth.market,
            FixedGrid(seconds),
            start_ns=span.start_ns,
            end_ns=span.end_ns,
            limit=(span.end_ns - span.start_ns) // (seconds * SECOND_NS),
            visible=VisibilityCutoff(span.end_ns + DAY_NS),
            flat=True,
            exchange=exchange,
        )
        for one in candles:
            prices = map(truth.price, (one.open_units, one.high_units, one.low_units, one.close_units))
            bars[one.start_ns] = Row(one.start_ns, one.start_ns, (*prices, truth.amount(one.volume_units)))
    return bars
