"""The completeness report: gaps folded, ids expected against stored, time covered."""

from __future__ import annotations

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from relay.model.evidence import Run, Span, find_consecutive_runs, unrefuted_spans
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.tables.read.missing import Evidence, proved_time
from relay_client.engine.stored.completeness import (
    KnownGap,
    MissingIds,
    clip_to_past,
    measure_completeness,
    unfilled_gaps,
)

SPAN = Range(0, 1_000)
LATER = 10**18


def said(state: str, first: int | None, last: int | None, from_ns: int = 0, to_ns: int = 0) -> KnownGap:
    return KnownGap(state, "SEQUENCE", first, last, from_ns, to_ns)


def spans(*words: KnownGap) -> list[tuple[str, int | None, int | None]]:
    return [(gap.state, gap.first, gap.last) for gap in unfilled_gaps(words)]


def test_a_filled_gap_closes_what_lies_inside_it_whoever_opened_it() -> None:
    assert spans(said("OPEN", 5, 9), said("FILLED", 5, 9)) == []
    assert spans(said("OPEN", 5, 9), said("OPEN", 6, 7), said("FILLED", 4, 9)) == []
    assert spans(said("OPEN", 5, 9), said("FILLED", 6, 9)) == [("OPEN", 5, 9)]


def test_a_gap_without_an_end_is_closed_by_the_first_that_begins_at_or_before_it() -> None:
    assert spans(said("OPEN", 5, None), said("FILLED", 5, 4)) == []
    assert spans(said("OPEN", 5, None), said("OPEN", 5, 8), said("FILLED", 5, 4)) == [("OPEN", 5, 8)]
    assert spans(said("OPEN", 5, None), said("FILLED", 6, 9)) == [("OPEN", 5, None)]


def test_an_interruption_is_not_closed_by_a_hole_before_it_and_replaced_by_the_next() -> None:
    interrupted = [said("OPEN", 4, 5, 10, 20), said("OPEN", 7, None, 30)]
    assert spans(*interrupted, said("FILLED", 4, 5, 10, 20)) == [("OPEN", 7, None)]
    assert spans(*interrupted, said("UNFILLABLE", 4, 4, 10, 20), said("FILLED", 4, 5, 10, 20)) == [
        ("UNFILLABLE", 4, 4),
        ("OPEN", 7, None),
    ]
    again = [*interrupted, said("OPEN", 4, None)]
    assert [(gap.first, gap.last, gap.from_ns) for gap in unfilled_gaps(again)] == [(4, None, 10)]
    assert spans(*again, said("FILLED", 4, 5)) == []
    assert spans(*interrupted, said("OPEN", None, 99), said("UNFILLABLE", None, 99)) == [
        ("UNFILLABLE", None, 99),
    ]


def test_what_will_never_come_stays_and_the_parts_that_came_do_not() -> None:
    words = [said("OPEN", 5, 9), said("UNFILLABLE", 7, 7), said("FILLED", 5, 9)]
    assert spans(*words) == [("UNFILLABLE", 7, 7)]
    assert spans(said("OPEN", None, 41), said("UNFILLABLE", None, 41)) == [("UNFILLABLE", None, 41)]


def judged(runs=(), *, now_ns=LATER, asked=SPAN, neighbors=(), spans=(), **more):
    known = proved_time(TICK, Evidence([*runs, *neighbors], spans), asked)
    return measure_completeness("X", asked, runs=list(runs), neighbors=neighbors, known=known, now_ns=now_ns, **more)


def trade(number, time_ns):
    return Run(number, number, time_ns, time_ns)


def test_a_range_is_complete_between_its_neighbors_and_only_there():
    inside, around = [Run(3, 5, 100, 900)], [trade(2, -1), trade(6, 1_000)]
    whole = judged(inside, neighbors=around)
    assert (whole.is_complete, whole.expected, whole.stored, whole.covered_parts_per_million) == (True, 3, 3, 10**6)
    alone = judged(inside)
    assert (alone.is_complete, alone.missing_ranges) == (False, (Range(0, 101), Range(900, 1_000)))
    assert judged(inside, neighbors=[trade(1, -1), trade(7, 1_000)]).missing_ranges == alone.missing_ranges


def test_a_range_without_trades_is_complete_only_on_evidence():
    assert judged().missing_ranges == (SPAN,)
    assert judged(neighbors=[trade(2, -5), trade(4, 2_000)]).covered_ns == 0
    assert judged(neighbors=[trade(2, -5), trade(3, 2_000)]).is_complete
    assert judged(neighbors=[trade(2, -5)], spans=[Span(-5, 1_000, last=2)]).is_complete
    assert judged(neighbors=[trade(2, -5)], spans=[Span(-5, 1_000, last=3)]).covered_ns == 0, "3 is not stored yet"
    assert judged(spans=[Span(0, 1_000)]).is_complete


def test_a_feed_is_not_believed_against_later_evidence():
    assert judged([trade(9, 500)], neighbors=[trade(2, -5)], spans=[Span(-5, 900, last=2)]).covered_ns == 0
    spans = pa.table({"start_ns": [0], "end_ns": [9], "first_number": [None], "last_number": [2], "source": ["FEED"]})
    for cause, count in (("SILENCE", 0), ("SEQUENCE", 0), ("DISCONNECT", 1)):
        assert len(unrefuted_spans(spans, pa.table({"first_number": [3], "cause": [cause]}))) == count


def test_missing_ids_always_leave_missing_time():
    for runs in ([Run(1, 2, -5, 500), Run(4, 5, 500, 2_000)], [Run(1, 2, -5, 510), Run(4, 5, 490, 2_000)]):
        [hole] = judged(runs).missing_ranges
        assert hole == Range(runs[1].first_ns, runs[0].last_ns + 1)


def test_missing_ids_have_the_cause_of_their_gap_or_are_unexplained():
    gaps = unfilled_gaps([KnownGap("UNFILLABLE", "DISCONNECT", 6, 8, 100, 300)])
    report = judged([trade(3, 50), trade(5, 100), trade(9, 300), trade(12, 400)], gaps=gaps)
    assert report.missing == (
        MissingIds(4, 4, "UNEXPLAINED"),
        MissingIds(6, 8, "DISCONNECT"),
        MissingIds(10, 11, "UNEXPLAINED"),
    )
    assert (report.missing_count, report.gaps) == (6, tuple(gaps))


def test_a_gap_whose_trades_were_imported_or_lie_elsewhere_does_not_count():
    gaps = unfilled_gaps([said("UNFILLABLE", 3, 4, 100, 300), said("UNFILLABLE", 20, 21, 2_000, 3_000)])
    report = judged([Run(2, 5, 100, 300)], neighbors=[trade(1, -1), trade(6, 1_000)], gaps=gaps)
    assert (report.is_complete, report.gaps) == (True, ())


def test_the_successor_of_a_killed_ingestor_closes_its_gap_under_other_ids():
    resumed = [said("OPEN", 44, None), said("OPEN", 44, 59), said("FILLED", 44, 43), said("FILLED", 44, 59)]
    assert spans(said("OPEN", 46, 47), *resumed) == []


def test_a_gap_that_a_killed_ingestor_has_filled_is_not_open_beside_missing_time():
    killed = [said("OPEN", 3, 4, 100, 300), said("OPEN", 6, None, 300)]
    gaps = unfilled_gaps([*killed, said("UNFILLABLE", 6, 8, 300, 600)])
    report = judged([Run(2, 5, 100, 300), trade(9, 600)], neighbors=[trade(1, -1), trade(10, 1_000)], gaps=gaps)
    assert [(gap.state, gap.first) for gap in report.gaps] == [("UNFILLABLE", 6)]


def test_only_the_time_before_the_first_recording_and_the_last_seconds_are_no_loss():
    began, runs = KnownGap("UNFILLABLE", "DISCONNECT", None, 41, 0, 600), [Run(42, 44, 600, 900)]
    first_day = judged(runs, neighbors=[trade(45, 1_000)], gaps=[began])
    assert (first_day.is_complete, first_day.is_lossless, first_day.covered_ns) == (False, True, 399)
    assert not judged(runs, neighbors=[trade(7, -1), trade(45, 1_000)], gaps=[began]).is_lossless
    assert not judged(runs, gaps=[began]).is_lossless, "the archive is behind, or the recording has ended"
    assert judged(runs, gaps=[began], now_ns=950).is_lossless
    assert not judged(runs, gaps=[began], asked=Range(0, LATER), now_ns=40 * 10**9).is_lossless
    assert not judged(runs, gaps=[began, said("OPEN", 45, None, from_ns=900)], now_ns=950).is_lossless
    assert not judged(gaps=[began]).is_lossless


def test_the_last_seconds_are_no_loss_when_the_range_ended_a_moment_ago():
    found = judged([Run(3, 5, 100, 900)], neighbors=[trade(2, -1)], now_ns=SPAN.end_ns + 10**9)
    assert (found.is_lossless, found.missing_ranges) == (True, (Range(900, 1_000),))
    assert not judged([Run(3, 5, 100, 900)], neighbors=[trade(2, -1)], now_ns=SPAN.end_ns + 30 * 10**9).is_lossless


def test_time_that_is_still_to_come_is_not_measured():
    assert [clip_to_past(SPAN, now) for now in (700, 1_500, -5)] == [Range(0, 700), SPAN, Range(0, 0)]
    report = judged([Run(3, 4, 0, 525)], neighbors=[trade(2, -1)], now_ns=700)
    assert (report.covered_ns, report.covered_parts_per_million) == (525, 750_000)
    assert not judged(now_ns=-5).is_complete


def test_ranges_print_as_times():
    assert repr(Range(0, 1_500_000_000)) == "Range(1970-01-01T00:00:00Z to 1970-01-01T00:00:01.5Z)"


@given(st.sets(st.integers(0, 60), min_size=1), st.sets(st.integers(0, 60)))
def test_stored_and_missing_ids_add_up_to_what_is_expected(stored, gone):
    gaps = unfilled_gaps([said("UNFILLABLE", n, n, n - 1, n + 1) for n in sorted(gone - stored)])
    report = judged(
        find_consecutive_runs(pa.table({"trade_number": [-3, *stored], "time_ns": [5, *stored]})), gaps=gaps
    )
    missing = [n for part in report.missing for n in range(part.first, part.last + 1)]
    assert sorted([*missing, *stored]) == list(range(min(stored), max(stored) + 1))
    explained = {n for p in report.missing if p.cause != "UNEXPLAINED" for n in range(p.first, p.last + 1)}
    assert explained == {n for n in missing if n in gone}


def test_a_clock_that_is_behind_does_not_cut_the_unknown_end_off_a_range():
    behind = judged([Run(3, 5, 100, 900)], neighbors=[trade(2, -1)], now_ns=500)
    assert (behind.is_complete, behind.is_lossless, behind.missing_ranges) == (False, True, (Range(900, 901),))
    assert judged([Run(3, 5, 100, 900)], neighbors=[trade(2, -1), trade(6, 1_000)], now_ns=500).span == SPAN


def test_trades_without_ids_are_counted_but_prove_nothing():
    found = judged([Run(3, 5, 800, 900)], neighbors=[trade(6, 1_000)], unnumbered=7)
    assert (found.stored, found.expected, found.missing_count) == (10, 10, 0)
    assert (found.is_lossless, found.lost_ranges) == (False, (Range(0, 801),))
