"""Merged evidence says exactly what its rows said."""

import random

import pyarrow as pa
import pytest

from relay.model.evidence import Span, SpanSource
from relay.model.ranges import Range, subtract, union
from relay.tables.rows.coverage import (
    PREMATURE_FIELDS,
    coverage_by_series,
    premature_ranges,
    series_coverage,
)
from relay.tables.rows.evidence_merges import merged_coverage, merged_spans
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.schema import COVERAGE_COLUMNS
from tests.support.stored.coverage_rows import MINUTE_NS, coverage_of_fetch

BTC = "BTC/USDT.BINANCE"
EVER = Range(0, 2**63 - 1)
NO_JOBS = pa.array([], pa.string())
RUNS = pa.Table.from_pylist([{"ticker": BTC, "kind": "tick", "first": a, "last": b} for a, b in ((0, 2), (4, 200))])
DAY_NS = 1_440 * MINUTE_NS


def minutes(first, end):
    return Range(first * MINUTE_NS, end * MINUTE_NS)


def table_of(rows):
    return pa.Table.from_pylist(rows, COVERAGE_COLUMNS)


def any_row(rng):
    first = rng.randrange(100)
    span = minutes(first, first + rng.randrange(1, 8))
    row = coverage_of_fetch(rng.choice([BTC, "ETH/USDT.BINANCE"]), span, source=rng.choice(["klines", "trades"]))
    variants = [
        {},
        {},
        {"covered": [], "provisional": row["covered"]},
        {"covered": [], "unknown": row["covered"]},
        {"covered": [], "status": "ERROR"},
        {"is_bracketed": None, "settling_seconds": None, "rows": 0},
        {"source": "IMPORT", "is_bracketed": None, "log_partition": -1},
    ]
    return row | rng.choice(variants) | {"job_id": str(rng.randrange(60))}


def of_each(rows):
    tickers = set(rows["ticker"].to_pylist())
    own = {ticker: table_of([row for row in rows.to_pylist() if row["ticker"] == ticker]) for ticker in tickers}
    found = {(ticker, 60): series_coverage(own[ticker], 60, EVER) for ticker in tickers}
    return comparable(found)


def comparable(found):
    return {key: (one.covered, set(one.provisional)) for key, one in found.items() if one.delivered}


@pytest.mark.parametrize("seed", range(25))
def test_merged_coverage_reads_like_its_rows_also_when_it_is_merged_again(seed):
    rng = random.Random(seed)
    first = table_of([any_row(rng) for _ in range(rng.randrange(60))])
    second = table_of([any_row(rng) for _ in range(rng.randrange(60))])
    running = pa.array(["1", "2"])
    rows = pa.concat_tables([first, second])
    merged = merged_coverage(pa.concat_tables([merged_coverage(first, running), second]), running)
    assert of_each(merged) == of_each(rows) == comparable(coverage_by_series(merged, EVER))
    for row in rows.to_pylist():
        if row["job_id"] in ("1", "2") or row["source"] == "IMPORT":
            assert row in merged.to_pylist()
    for seconds in (None, 60, 3_600):
        before, after = (
            premature_ranges(one.select(PREMATURE_FIELDS), settling_seconds=seconds) for one in (rows, merged)
        )
        for one in before:
            assert not subtract(one.span, union(other.span for other in after if other.ticker == one.ticker))


def test_a_recording_becomes_one_row_for_each_source_and_stretch():
    rows = [coverage_of_fetch(BTC, minutes(15 * n, 15 * n + 15)) for n in range(100) if n != 50]
    rows.append(coverage_of_fetch(BTC, minutes(1_500, 1_515), source="trades"))
    merged = merged_coverage(table_of(rows), NO_JOBS)
    assert [(row["source"], Range(**row["covered"][0])) for row in merged.to_pylist()] == [
        ("klines", minutes(0, 750)),
        ("klines", minutes(765, 1_500)),
        ("trades", minutes(1_500, 1_515)),
    ]
    assert premature_ranges(merged.select(PREMATURE_FIELDS), settling_seconds=300) == []


def left_of(rows):
    table = spans_table(rows)
    is_gone, joined = merged_spans(table, RUNS, before_ns=100 * DAY_NS)
    left = pa.concat_tables([table.filter(~is_gone), joined]).to_pylist()
    return sorted((row["start_ns"], row["end_ns"], row["fetched_from"] or row["origin"]) for row in left)


def test_a_feeds_old_spans_go_where_stored_rows_prove_their_time():
    def fed(day, last, silence_ns=1):
        span = Span(day * DAY_NS - silence_ns, day * DAY_NS, last=last)
        return span_row(BTC, span, source=SpanSource.FEED, origin="feed")

    before_a_hole = fed(2, 2)
    long_silence = [fed(4, 5, DAY_NS), fed(5, 5, 2 * DAY_NS)]
    rows = [fed(1, 1), before_a_hole, fed(3, 4), *long_silence, fed(6, 6), fed(100, 7)]
    assert [end_ns // DAY_NS for _, end_ns, _ in left_of(rows)] == [2, 5, 100]


def test_fetched_spans_merge_within_their_source_and_imports_never():
    def fetched(start_ns, end_ns, source):
        return span_row(BTC, Span(start_ns, end_ns), source=SpanSource.FETCH, origin=str(start_ns), fetched_from=source)

    rows = [fetched(0, 5, "api"), fetched(5, 9, "api"), fetched(9, 20, "archive:x"), fetched(11, 12, "archive:x")]
    rows += [fetched(30, 40, "api")]
    rows += [span_row(BTC, Span(at, at + 5), source=SpanSource.IMPORT, origin="a.csv") for at in (50, 55)]
    assert left_of(rows) == [(0, 9, "api"), (9, 20, "archive:x"), (30, 40, "api"), (50, 55, "a.csv"), (55, 60, "a.csv")]
