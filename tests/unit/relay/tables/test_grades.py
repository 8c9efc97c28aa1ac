"""Which evidence gives which grade."""

import random

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from relay.model.evidence import CHECKED_NUMBER, COUNTED_NUMBERS, LOSS_NUMBER, Run, Span, find_consecutive_runs, proved
from relay.model.graded_time import GradedTime
from relay.model.grades import Grade
from relay.model.kinds.registry import BOOK, DERIVATIVE, QUOTE, TICK
from relay.model.ranges import Range, intersect, subtract
from relay.tables.read.grading import grade_time
from relay.tables.read.missing import Evidence, proved_time
from tests.support.seeds import seeds

S = 10**9
LOCAL = 17 * 10**14
ALL = Range(0, 100)


def graded(kind, ticker, runs, spans=(), *, within=ALL):
    evidence = Evidence(runs, spans)
    complete = proved_time(kind, evidence, within)
    proved, checked = grade_time(kind, ticker, evidence, complete, within=within)
    grades = GradedTime.of(within, missing=subtract(within, complete), checked=checked, proved=proved)
    return [(part.start_ns, part.end_ns, str(grade)) for part, grade in grades.parts() if grade is not Grade.MISSING]


def test_consecutive_ids_prove_their_time_and_the_quiet_time_after_them_is_received():
    quiet = Span(50, 80, last=7)
    assert graded(TICK, "A/B.BINANCE", [Run(1, 7, 9, 50)], [quiet]) == [(10, 50, "proved"), (50, 80, "received")]


@pytest.mark.parametrize(("first_id", "grade"), [(1, "received"), (2, "proved")])
def test_a_fetch_proves_no_time_before_the_first_id_of_a_market(first_id, grade):
    fetched = Span(0, 80, source="api")
    assert graded(TICK, "A/B.BINANCE", [Run(first_id, 7, 9, 50)], [fetched])[0][::2] == (0, grade)


def test_a_fetch_proves_no_time_before_the_first_id_of_a_relisted_market():
    runs = [Run(1_037, 1_040, 20, 30), Run(10**16 + 1, 10**16 + 7, 60, 80)]
    found = graded(TICK, "A/B.BINANCE", runs, [Span(0, 59, source="api")])
    assert found[:3] == [(0, 21, "received"), (21, 30, "proved"), (30, 59, "received")]


def test_an_empty_fetch_is_refuted_by_a_stored_trade_inside_it():
    second = 10**9
    empty = Span(0, 100 * second, source="api")
    before = [Range(0, 100 * second)]
    assert proved([Run(37, 37, 50 * second, 50 * second)], [empty]) == []
    assert proved([Run(37, 37, 100 * second - 1, 100 * second - 1)], [empty]) == before
    assert proved([Run(10**15, 10**15, 50 * second, 50 * second)], [empty]) == before


def test_a_better_grade_is_greater():
    assert sorted(map(Grade, ["proved", "missing", "checked", "received"])) == list(Grade)
    assert not Grade.RECEIVED >= "checked"
    assert "received" <= Grade.CHECKED < Grade.PROVED
    assert GradedTime.of(ALL, missing=[], proved=[Range(0, 40)]).below("checked") == (Range(40, 100),)


def test_no_mark_lowers_proved_time():
    marks = [Span(20, 30, last=LOSS_NUMBER), Span(30, 40, last=CHECKED_NUMBER)]
    assert graded(TICK, "A/B.BINANCE", [Run(1, 7, 9, 50)], marks) == [(10, 50, "proved")]
    counted = Run(COUNTED_NUMBERS[1], COUNTED_NUMBERS[7], 9, 50)
    assert graded(TICK, "A/B.GATE", [counted], marks) == [(10, 50, "proved")]


def test_no_mark_lowers_the_time_that_a_page_has_proved_before_a_run():
    spans = [Span(5, 10, first=LOCAL, source="api"), Span(0, 60, last=LOSS_NUMBER)]
    assert graded(TICK, "A/B.BITGET", [Run(LOCAL, LOCAL + 9, 9, 90)], spans) == [
        (5, 10, "proved"),
        (60, 90, "received"),
    ]


def test_local_numbers_are_received_until_a_mark_or_a_page_says_more():
    spans = [Span(0, 30, last=CHECKED_NUMBER), Span(40, 60, last=LOSS_NUMBER), Span(50, 70, source="api")]
    assert graded(TICK, "A/B.BITGET", [Run(LOCAL, LOCAL + 9, 9, 90)], spans) == [
        (10, 30, "checked"),
        (30, 40, "received"),
        (50, 70, "proved"),
        (70, 90, "received"),
    ]


def test_a_loss_counts_also_beside_imported_ids():
    runs = [Run(1, 7, 4, 10), Run(LOCAL, LOCAL + 9, 19, 90)]
    found = graded(TICK, "A/B.GATE", runs, [Span(40, 60, last=LOSS_NUMBER)])
    assert found == [(5, 10, "proved"), (20, 40, "received"), (60, 90, "received")]


@pytest.mark.parametrize(
    ("ticker", "source", "grade"),
    [
        ("A/B.BINANCE", "archive:binance", "proved"),
        ("A/B.BYBIT", "archive:bybit", "received"),
        ("A/B.BINANCE", "file:a.csv", "received"),
    ],
)
def test_an_archive_proves_its_time_only_where_it_would_show_a_missing_line(ticker, source, grade):
    assert graded(TICK, ticker, [], [Span(10, 20, source=source)]) == [(10, 20, grade)]


@pytest.mark.parametrize(
    ("kind", "ticker", "spans", "grade"),
    [
        (QUOTE, "A/B:B.MEXC", [], "proved"),
        (QUOTE, "A/B:B.MEXC", [Span(10, 50, LOCAL, LOCAL + 9, source="file:a.csv")], "received"),
        (QUOTE, "A/B.COINBASE", [], "received"),
        (QUOTE, "A/B.BINANCE", [], "received"),
        (DERIVATIVE, "A/B:B.MEXC", [], "received"),
    ],
)
def test_only_quotes_that_a_feed_has_taken_from_a_book_have_its_grade(kind, ticker, spans, grade):
    assert graded(kind, ticker, [Run(LOCAL, LOCAL + 9, 9, 50)], spans) == [(10, 50, grade)]


def book(random_, *, partition=0):
    """Return the rows of some runs with short and long silences, and the time that each one proves."""
    rows = []
    confirmed = []
    time_ns = 1_000 * S
    for run in range(1, 5):
        first_ns = received_ns = time_ns
        own = [(time_ns, "SNAPSHOT", received_ns)]
        for _ in range(random_.randrange(6)):
            time_ns += random_.randrange(1, 3 * S)
            received_ns = time_ns
            own.append((time_ns, "DELTA", received_ns))
            for _ in range(random_.choice([0, 0, 1, 30, 300])):
                time_ns += 5 * S
                own.append((time_ns, "DELTA", received_ns))
        if random_.random() < 0.5:
            own.append((time_ns, "INVALID", time_ns + S))
        rows += [(*row, run * 10**6 + index, partition) for index, row in enumerate(own)]
        confirmed.append(Range(first_ns + 1, received_ns))
        time_ns += 20 * S
    names = "time_ns", "kind", "received_ns", "number", "log_partition"
    columns = pa.schema(map(BOOK.storage.columns.field, names))
    return pa.table(list(zip(*rows, strict=True)), schema=columns), confirmed


def grade_book(ticker, rows, within, **options):
    def read(span, columns):
        inside = rows.filter((pc.field("time_ns") >= span.start_ns) & (pc.field("time_ns") < span.end_ns))
        return inside.select(columns.names), span.end_ns

    times = rows["time_ns"].to_numpy()
    # Like a read, it knows only 16 rows on each side of the range.
    start, end = times.searchsorted([within.start_ns, within.end_ns])
    runs = find_consecutive_runs(rows[max(0, start - 16) : end + 16], "number")
    complete = BOOK.rule.proved(runs, ())
    return grade_time(BOOK, ticker, Evidence(runs, (), read), complete, within=within, **options)


@pytest.mark.parametrize("seed", seeds(*range(30), new=300))
def test_a_book_is_proved_up_to_each_runs_last_update_whatever_range_is_asked_for(seed):
    random_ = random.Random(seed)
    rows, confirmed = book(random_)
    whole = Range(0, rows["time_ns"][-1].as_py() + S)
    parts = [Range(*sorted(random_.sample(range(1_000 * S, whole.end_ns), 2))) for _ in range(10)]
    for within in (whole, *parts):
        assert list(grade_book("A/B.OKX", rows, within).proved) == intersect(within, confirmed)


def test_a_books_grade_follows_its_evidence_and_its_source():
    rows, confirmed = book(random.Random(1))
    whole = Range(0, 2**62)
    assert list(grade_book("A/B.KRAKEN", rows, whole).checked) == intersect(whole, confirmed) != []
    assert not any(grade_book("A/B.COINBASE", rows, whole))
    assert not any(grade_book("A/B.OKX", book(random.Random(1), partition=-1)[0], whole))
    assert len(grade_book("A/B.OKX", rows, whole, book_runs_max=1).proved) == 1
