"""Merges many rows of ``market.coverage`` and ``market.spans`` into few equivalent ones. No I/O (decision 0084).

Rows are merged only within one source, and never for imports, so that each source can still be removed separately.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.evidence import SpanSource
from relay.model.periods import DAY_SECONDS, HOUR_NS, SECOND_NS
from relay.tables.rows.coverage import MERGED_JOB, has_open_provisional
from relay.tables.rows.range_columns import contained_range_mask, flat_ranges, joined_ranges
from relay.tables.schema import COVERAGE_COLUMNS, SPANS_COLUMNS, conform_to_schema

__all__ = ["merged_coverage", "merged_spans"]

_SERIES = ("ticker", "period_seconds")
_LONG_SILENCE_NS = 6 * HOUR_NS


def merged_coverage(rows: pa.Table, running: pa.Array) -> pa.Table:
    """Return one row for each stretch that a source has covered, and the rows that must stay as they are.

    Those are the rows of imports, of formats 1 to 3, of provisional bars that have not been fetched again, and of jobs
    that the manager may still ask about.

    Args:
        running: the ids of those jobs.
    """
    is_ended = pc.and_not(pc.greater_equal(rows["log_partition"], 0), pc.is_in(rows["job_id"], running))
    is_current = pc.and_(rows["is_bracketed"].fill_null(False), rows["settling_seconds"].is_valid())
    counts = sum(
        pc.list_value_length(rows[name]).fill_null(0).to_numpy() for name in ("covered", "provisional", "unknown")
    )
    is_merged = is_ended.to_numpy() & (is_current.to_numpy() | (counts == 0)) & ~has_open_provisional(rows, rows)
    ended = rows.filter(is_merged)
    covered = _contiguous_ranges(ended, "covered")
    unknown = _contiguous_ranges(ended, "unknown")
    unknown = unknown.filter(~contained_range_mask(unknown, joined_ranges(covered, _SERIES), _SERIES))
    return pa.concat_tables(
        [rows.filter(~is_merged), _merged_rows(covered, "covered"), _merged_rows(unknown, "unknown")]
    )


def _contiguous_ranges(rows: pa.Table, column: str) -> pa.Table:
    flat = flat_ranges(rows, column, (*_SERIES, "source", "job_id", "fetched_at_ns", "settling_seconds"))
    waited = np.clip((flat["fetched_at_ns"].to_numpy() - flat["end_ns"].to_numpy()) // SECOND_NS, 0, 2**31 - 1)
    is_merged = pc.equal(flat["job_id"], MERGED_JOB).to_numpy()
    waited = np.where(is_merged, flat["settling_seconds"].fill_null(0).to_numpy(), waited)
    # Do not merge ranges fetched a day or more after their end with those fetched sooner, which a longer settling time
    # could make premature.
    flat = flat.append_column("waited", pa.array(waited)).append_column("is_late", pa.array(waited >= DAY_SECONDS))
    return joined_ranges(flat, (*_SERIES, "source", "is_late"), least=("fetched_at_ns", "waited"))


def _merged_rows(stretches: pa.Table, column: str) -> pa.Table:
    if not (count := len(stretches)):
        return COVERAGE_COLUMNS.empty_table()
    lists = COVERAGE_COLUMNS.field(column).type
    bounds = [stretches[name].combine_chunks() for name in ("start_ns", "end_ns")]
    ranges = pa.StructArray.from_arrays(bounds, fields=list(lists.value_type))
    constants = {"job_id": MERGED_JOB, "status": "OK", "is_last": False, "is_bracketed": True}
    constants |= dict.fromkeys(("attempt", "batch_index", "rows", "total_rows", "log_partition", "log_offset"), 0)
    columns = {
        **{name: pa.repeat(value, count) for name, value in constants.items()},
        **{name: stretches[name] for name in (*_SERIES, "source", "fetched_at_ns")},
        "covered": pa.repeat(pa.scalar([], lists), count),
        column: pa.ListArray.from_arrays(pa.array(np.arange(count + 1, dtype=np.int32)), ranges, lists),
        "covered_from": pa.array(bounds[0].to_numpy() // 1_000),
        "covered_to": pa.array(-(-bounds[1].to_numpy() // 1_000)),
        "settling_seconds": stretches["waited"],
    }
    return conform_to_schema(pa.table(columns), COVERAGE_COLUMNS)


def merged_spans(rows: pa.Table, runs: pa.Table, *, before_ns: int) -> tuple[np.ndarray, pa.Table]:
    """Return a mask of the spans to remove, and their replacements. Spans that end after ``before_ns`` stay.

    Args:
        runs: ``ticker``, ``kind``, ``first`` and ``last`` of the stored runs.
    """
    rows = rows.append_column("row", pa.arange(0, len(rows)))
    is_old = pc.field("end_ns") < before_ns
    has_no_first = pc.field("first_number").is_null()
    has_no_last = pc.field("last_number").is_null()
    fed = rows.filter((pc.field("source") == str(SpanSource.FEED)) & has_no_first & ~has_no_last)
    whole = rows.filter((pc.field("source") == str(SpanSource.FETCH)) & has_no_first & has_no_last & is_old)
    absorbed, joined = _merge_touching_spans(whole)
    is_gone = np.zeros(len(rows), bool)
    is_gone[_superseded_spans(fed).filter(is_old)["row"].to_numpy()] = True
    is_gone[_spans_with_stored_successor(fed, runs).filter(is_old)["row"].to_numpy()] = True
    is_gone[absorbed["row"].to_numpy()] = True
    return is_gone, joined


def _superseded_spans(spans: pa.Table) -> pa.Table:
    """Return the feed spans for which a later span has the same origin and the same last row."""
    if len(spans) < 2:
        return spans.slice(0, 0)
    key = ("ticker", "kind", "origin", "last_number")
    ordered = spans.sort_by([(name, "ascending") for name in (*key, "end_ns")])
    earlier = ordered.slice(0, len(ordered) - 1)
    return earlier.filter(_are_equal(earlier, ordered.slice(1), key))


def _spans_with_stored_successor(spans: pa.Table, runs: pa.Table) -> pa.Table:
    """Return a feed's spans whose last row has its successor stored, so that the two rows prove the same time.

    The span of a long silence stays, because readers search only a limited time for the next row.
    """
    key = ["ticker", "kind"]
    short = spans.filter(pc.field("end_ns") - pc.field("start_ns") < _LONG_SILENCE_NS)
    pairs = short.select(key).append_column("start_ns", short["last_number"])
    pairs = pairs.append_column("end_ns", pc.add(short["last_number"], 2))
    stored = runs.select(key).append_column("start_ns", runs["first"]).append_column("end_ns", pc.add(runs["last"], 1))
    return short.filter(contained_range_mask(pairs, joined_ranges(stored, key), key))


def _are_equal(left: pa.Table, right: pa.Table, names: Sequence[str]) -> np.ndarray:
    return np.asarray(np.all([pc.equal(left[name], right[name]).to_numpy() for name in names], axis=0))


def _merge_touching_spans(spans: pa.Table) -> tuple[pa.Table, pa.Table]:
    """Return the spans that touch another span of their source, and the merged spans."""
    key = ["ticker", "kind", "name"]
    named = spans.append_column("name", spans["fetched_from"].fill_null(""))
    named = named.filter(pc.field("start_ns") < pc.field("end_ns"))
    joined = joined_ranges(named, key)
    # A span that already equals its merged range is left unchanged.
    counts = named.group_by([*key, "start_ns", "end_ns"]).aggregate([("row", "min")])
    alone = counts.join(joined, [*key, "start_ns", "end_ns"], join_type="left semi")
    absorbed = named.filter(pc.invert(pc.is_in(named["row"], alone["row_min"].combine_chunks())))
    new = joined.join(alone, [*key, "start_ns", "end_ns"], join_type="left anti")
    columns = {
        **{name: new[name] for name in ("ticker", "kind", "start_ns", "end_ns")},
        "source": pa.repeat(str(SpanSource.FETCH), len(new)),
        "origin": pc.binary_join_element_wise(MERGED_JOB, new["name"], new["start_ns"].cast(pa.string()), "/"),
        "end": pc.divide(new["end_ns"], 1_000),
        "fetched_from": pc.if_else(pc.equal(new["name"], ""), None, new["name"]),
    }
    return absorbed, conform_to_schema(pa.table(columns), SPANS_COLUMNS)
