"""Rows of ``market.coverage`` as the fetches of a recording leave them."""

from typing import Any

from relay.model.ranges import Range

MINUTE_NS = 60 * 10**9


def coverage_of_fetch(ticker: str, span: Range, *, source: str = "klines") -> dict[str, Any]:
    """Return the only row of a job that has fetched all 1m bars of a range, ten minutes after its end."""
    bars = (span.end_ns - span.start_ns) // MINUTE_NS
    return {
        "job_id": f"{ticker}{span.start_ns}",
        "attempt": 1,
        "batch_index": 0,
        "is_last": True,
        "status": "OK",
        "ticker": ticker,
        "period_seconds": 60,
        "covered": [{"start_ns": span.start_ns, "end_ns": span.end_ns}],
        "covered_from": span.start_ns // 1_000,
        "covered_to": span.end_ns // 1_000,
        "rows": bars,
        "total_rows": bars,
        "source": source,
        "fetched_at_ns": span.end_ns + 10 * MINUTE_NS,
        "log_partition": 0,
        "log_offset": span.start_ns // MINUTE_NS,
        "settling_seconds": 300,
        "is_bracketed": True,
    }
