"""Compares the fetched series of a contract: funding, open interest, and mark and index candles."""

from decimal import Decimal

from ingestors.simulation.contract_state import interest_samples, price_candles, settlements
from relay.model.periods import MILLISECOND_NS, MINUTE_NS
from relay.model.ranges import Range
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series
from tests.upgrade.comparison.rows import Row, compare_rows, spans_of
from tests.upgrade.comparison.truth import Truth

_CANDLE = ("open", "high", "low", "close")
VALUES = {"funding": ("rate",), "openinterest": ("amount",), "mark": _CANDLE, "index": _CANDLE}


def compare_fetched(series: Series, stored: list[dict], truth: Truth, claim: Claim) -> None:
    rows = [Row(one["time_ns"], one["time_ns"], tuple(one[name] for name in VALUES[series.kind])) for one in stored]
    true = [
        Row(time_ms * MILLISECOND_NS, time_ms * MILLISECOND_NS, tuple(map(Decimal, texts)))
        for span in spans_of((row.time_ns for row in rows), claim, MINUTE_NS)
        for time_ms, *texts in _served(series.kind, truth, span)
    ]
    compare_rows(series, rows, true, claim)


def _served(kind: str, truth: Truth, span: Range):
    span_ms = span.start_ns // MILLISECOND_NS, span.end_ns // MILLISECOND_NS - 1
    if kind == "funding":
        return settlements(truth.market, span_ms, now_ns=span.end_ns)
    if kind == "openinterest":
        return interest_samples(truth.market, span_ms, now_ns=span.end_ns)
    return price_candles(truth.market, span_ms, now_ns=span.end_ns, is_index=kind == "index")
