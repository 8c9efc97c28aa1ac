"""Two ingestors have logged the same feed under different numbers."""

from random import Random

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from relay.model.evidence import Run, Span, find_consecutive_runs, joined, proved
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range, subtract
from relay.tables.store.batches import FeedBatch
from relay.tables.store.rules.overlapping_runs import without_overlaps
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from tests.support.stored.feed_rows import feed_rows
from tests.support.stored.lake import lake_in

TICKER = "BTC/USDT.BYBIT"
START = 1_700_000_000 * 10**9
S = 10**9
MS = 10**6


def run_of(kind, times, first=0, end=None, *, delay=MS, is_dated=True):
    """Return what a subscription gets of the messages at ``times``. Each has its index as its sequence or its id."""
    indexes = range(first, len(times) if end is None else end)
    received = [times[index] + delay for index in indexes]
    rows = feed_rows(kind, [TICKER], times[first:end] if is_dated else received, received[0] // 1_000)
    given = {"received_ns": received, "sequence": indexes}
    if kind == "tick":
        given["exchange_trade_id"] = list(map(str, indexes))
    for name, values in given.items():
        field = rows.schema.field(name)
        rows = rows.set_column(rows.schema.get_field_index(name), field, pa.array(values, field.type))
    return rows


class Sink:
    def __init__(self, kind):
        self.kind = KINDS[kind]
        self.rows = self.kind.storage.columns.empty_table()
        self.reads = 0
        self._contested = {}

    def take(self, *parts):
        highest = {TICKER: pc.max(self.rows[self.kind.storage.number]).as_py()} if len(self.rows) else {}
        offered = pa.concat_tables(parts)
        found = without_overlaps(offered, self.kind, self._read, highest=highest, contested=self._contested)
        self._contested |= found.contested
        self.rows = pa.concat_tables([self.rows, found.rows])

    def sequences(self):
        return sorted(self.rows["sequence"].to_pylist())

    def proved(self):
        return proved(joined(find_consecutive_runs(self.rows, self.kind.storage.number)), [])

    def _read(self, _tickers, within):
        self.reads += 1
        return self.rows.filter((pc.field("time_ns") >= within.start_ns) & (pc.field("time_ns") < within.end_ns))


def every(pause, count):
    return [START + index * pause for index in range(count)]


@pytest.mark.parametrize("kind", ["quote", "tick"])
def test_rows_that_a_paused_ingestor_reads_minutes_late_are_not_stored_again(kind):
    times = every(S, 200)
    sink = Sink(kind)
    paused = run_of(kind, times)
    sink.take(paused[:10])
    sink.take(run_of(kind, times, 25))
    place = paused.schema.get_field_index("received_ns")
    sink.take(paused.set_column(place, paused.schema.field(place), [[times[-1] + S] * 200])[10:])
    assert sink.sequences() == list(range(200))


def test_rows_that_continue_their_run_cost_no_read():
    sink = Sink("quote")
    rows = run_of("quote", every(S, 30))
    for start in range(0, 30, 10):
        sink.take(rows.slice(start, 10))
    assert (sink.reads, len(sink.rows)) == (1, 30)


def test_a_new_subscription_may_begin_with_the_last_state_again():
    sink = Sink("quote")
    times = every(S, 20)
    sink.take(run_of("quote", times, 0, 10))
    sink.take(run_of("quote", times, 9, delay=S // 2))
    assert sink.sequences() == [*range(10), *range(9, 20)]


def test_a_late_spill_fills_only_the_time_before_the_successors_start():
    sink = Sink("quote")
    times = every(S, 100)
    old = run_of("quote", times, 0, 80)
    sink.take(old.slice(0, 10))
    sink.take(run_of("quote", times, 30))
    sink.take(old.slice(10))
    assert sink.sequences() == list(range(100))
    assert sink.proved() == [Range(times[0] + 1, times[29]), Range(times[30] + 1, times[99])]


@pytest.mark.parametrize("kind", ["quote", "tick"])
def test_rows_by_which_the_old_attempt_is_ahead_are_kept_when_its_successor_ends(kind):
    sink = Sink(kind)
    times = every(S // 10, 100)
    old = run_of(kind, times)
    sink.take(old[:60], run_of(kind, times, 20, 50))
    sink.take(old[60:])
    assert sink.sequences() == list(range(100))


@pytest.mark.parametrize("kind", ["quote", "tick"])
def test_an_old_attempt_that_stays_ahead_costs_only_the_moments_between_the_runs(kind):
    sink = Sink(kind)
    times = every(S // 10, 500)
    old = run_of(kind, times)
    new = run_of(kind, times, 100)
    sink.take(old.slice(0, 103))
    for start in range(0, 400, 50):
        sink.take(old.slice(103 + start, 50), new.slice(start, 50))
    assert [index for index in sink.sequences() if index != 100] == [*range(100), *range(101, 500)]
    assert sum(one.end_ns - one.start_ns for one in sink.proved()) > 48 * S


def test_states_that_cannot_be_matched_are_left_to_the_successor_while_the_old_attempt_is_ahead():
    def without_sequence(rows):
        place = rows.schema.get_field_index("sequence")
        return rows.set_column(place, rows.schema.field(place), pa.nulls(len(rows), pa.int64()))

    sink = Sink("quote")
    times = every(S // 10, 500)
    old = without_sequence(run_of("quote", times, is_dated=False))
    new = without_sequence(run_of("quote", times, 100, is_dated=False))
    sink.take(old.slice(0, 100))
    for start in range(0, 400, 50):
        sink.take(old.slice(103 + start, 50), new.slice(start, 50))
    # Both have the state with which the successor began.
    assert (len(sink.rows), len(sink.proved())) == (501, 2)


def test_a_trade_that_the_exchange_has_left_out_of_the_newer_connection_is_kept_from_the_older_one():
    times = every(100 * MS, 50)
    newer = run_of("tick", times, 10)
    is_delivered = pc.not_equal(newer["sequence"], 30)
    place = newer.schema.get_field_index("trade_number")
    newer = newer.filter(is_delivered).set_column(place, newer.schema.field(place), newer["trade_number"][:-1])
    sink = Sink("tick")
    sink.take(newer)
    sink.take(run_of("tick", times))
    assert sink.sequences() == list(range(50))


def test_a_row_that_only_one_connection_had_costs_no_more_than_its_own_moment():
    numbers = [*range(2 * 10**15, 2 * 10**15 + 100), 10**15]
    rows = pa.table({"number": numbers, "time_ns": [*every(S, 100), START + 10 * S + 1]})
    assert proved(joined(find_consecutive_runs(rows, "number")), [])[-1] == Range(START + 10 * S + 2, START + 99 * S)


@pytest.mark.parametrize(("kind", "is_dated"), [("tick", True), ("quote", True), ("quote", False)])
@pytest.mark.parametrize("seed", range(40))
def test_each_row_is_stored_once(kind, is_dated, seed):
    chance = Random(seed)
    pause = chance.choice([S // 10, S, 20 * S])
    times = sorted(START + step * MS for step in chance.sample(range(60 * pause // MS), 60))
    first = chance.randrange(5, 30)
    end = chance.randrange(first, 61)
    waiting = [
        run_of(kind, times, 0, end, delay=chance.randrange(1, 40) * MS, is_dated=is_dated),
        run_of(kind, times, first, delay=chance.randrange(1, 40) * MS, is_dated=is_dated),
    ]
    sink = Sink(kind)
    while any(waiting):
        counts = [chance.choice([0, 1, 3, 10]) for _ in waiting]
        sink.take(*(rows.slice(0, count) for rows, count in zip(waiting, counts, strict=True)))
        waiting = [rows.slice(count) for rows, count in zip(waiting, counts, strict=True)]
    stored = sink.sequences()
    if kind == "quote" and stored.count(first) == 2:
        # The state with which the second subscription began.
        stored.remove(first)
    assert stored == sorted(set(stored))
    assert set(stored) == set(range(60))


def test_the_table_remembers_between_commits_that_a_ticker_is_contested(tmp_path):
    times = every(20 * S, 10)
    old = run_of("tick", times)
    new = run_of("tick", times, 3)
    tables = open_writable_tables(lake_in(tmp_path))
    for rows in (old.slice(0, 3), new.slice(0, 2), old.slice(3, 3), new.slice(2)):
        tables.commit_series(
            "ticks", [store(FeedBatch(tables.version("ticks"), rows, late_before_ns=1), Policy.APPEND)]
        )
    stored = tables.version("ticks").snapshot().read(TICKER, Range(0, 2 * START))
    assert stored["sequence"].to_pylist() == list(range(10))


@pytest.mark.parametrize(("is_witnessed", "missing"), [(True, [(199 * S, 199 * S + 1)]), (False, [(S, 199 * S + 1)])])
def test_a_run_that_begins_inside_a_quiet_span_refutes_it_only_without_a_witness(is_witnessed, missing):
    runs = [Run(10**15, 10**15, 0, 0), Run(2 * 10**15, 2 * 10**15, 199 * S, 199 * S)]
    spans = [Span(0, 221 * S, None, 10**15, is_witnessed), Span(199 * S, 300 * S, None, 2 * 10**15, is_witnessed)]
    assert list(subtract(Range(S, 300 * S), proved(runs, spans))) == [Range(*one) for one in missing]


@pytest.mark.parametrize("kind", ["quote", "tick"])
def test_a_row_that_the_newer_run_has_lost_is_kept_from_the_older_one(kind):
    times = every(S, 20)
    sink = Sink(kind)
    older = run_of(kind, times)
    newer = run_of(kind, times, 5)
    sink.take(older[:5], newer[:4], newer[5:])
    sink.take(older[5:])
    assert sink.sequences() == list(range(20))


def test_quotes_are_kept_although_a_clock_that_was_set_back_gives_later_ones_their_time():
    times = [*every(S, 12), *(time_ns + S // 2 for time_ns in every(S, 12))]
    sink = Sink("quote")
    sink.take(run_of("quote", times, 0, 10, is_dated=False), run_of("quote", times, 10, is_dated=False))
    assert sink.sequences() == list(range(24))


@pytest.mark.parametrize("is_logged_first", [True, False])
def test_earlier_quotes_inside_a_newer_runs_time_are_kept_only_if_the_log_has_them_first(is_logged_first):
    """Otherwise they have come over the late connection of an ingestor that was replaced."""
    times = [*every(S, 12), *(time_ns + 5 * S + S // 2 for time_ns in every(S, 12))]
    parts = [run_of("quote", times, 0, 12, is_dated=False), run_of("quote", times, 12, is_dated=False)]
    rows = pa.concat_tables(parts if is_logged_first else reversed(parts))
    field = rows.schema.field("log_offset")
    sink = Sink("quote")
    sink.take(rows.set_column(rows.schema.get_field_index(field.name), field, pa.array(range(24), field.type)))
    assert sink.sequences() == [*range(12 if is_logged_first else 6), *range(12, 24)]
