"""The manual's best grades are those that the one grading function gives."""

import pytest

from relay.model.best_grades import best_grade
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.evidence import CHECKED_NUMBER, LOCAL_NUMBERS, Run, Span, find_consecutive_runs
from relay.model.exchanges import EXCHANGES
from relay.model.graded_time import GradedTime, GradeTotals
from relay.model.grades import Grade
from relay.model.kinds.registry import BOOK, FUNDING, QUOTE, TICK
from relay.model.ranges import Range
from relay.model.venues import has_local_numbers
from relay.tables.read.grading import grade_time
from relay.tables.read.missing import Evidence
from tests.support.feeds.books import table_of

SECOND_NS = 10**9
START_NS = 1_700_000_000 * SECOND_NS
WITHIN = Range(START_NS + SECOND_NS, START_NS + 8 * SECOND_NS)
CHECK = Span(WITHIN.start_ns, WITHIN.end_ns, last=CHECKED_NUMBER)
MARKETS = [(name, group) for name in EXCHANGES for group in ("spot", "contracts")]


def ticker_of(exchange, group):
    return f"BTC/USDT.{exchange}" if group == "spot" else f"BTC/USDT:USDT.{exchange}"


def run_from(first):
    return Run(first, first + 9, START_NS, START_NS + 9 * SECOND_NS)


def graded(kind, ticker, evidence):
    proved, checked = grade_time(kind, ticker, evidence, [WITHIN], within=WITHIN)
    return GradedTime.of(WITHIN, missing=(), checked=checked, proved=proved).lowest


def book_evidence(ticker):
    bodies = []
    journal = BookJournal(ticker, store=bodies.append)
    levels = PriceLevels(0, 0)
    levels.apply_json(b'[["1","1"]]', b'[["2","1"]]', 0)
    journal.snapshot(levels, START_NS, START_NS, 0, (None, None))
    for step in range(1, 10):
        time_ns = START_NS + step * SECOND_NS
        journal.advance(time_ns)
        journal.levels.apply_json(b'[["1","%d"]]' % (step + 1), b"[]", 0)
        journal.delta(journal.levels, time_ns, time_ns, step)
    rows = table_of(bodies)

    def read(within, columns):
        times = rows["time_ns"].to_numpy()
        return rows.filter((times >= within.start_ns) & (times < within.end_ns)), within.end_ns

    return Evidence(find_consecutive_runs(rows, BOOK.storage.number), read=read)


@pytest.mark.parametrize(("exchange", "group"), MARKETS)
def test_the_best_grade_is_that_of_an_unbroken_and_checked_recording(exchange, group):
    ticker = ticker_of(exchange, group)
    trades = run_from(LOCAL_NUMBERS[-1] // 2 if has_local_numbers(ticker) else 1)
    assert best_grade(exchange, group, "tick") is graded(TICK, ticker, Evidence([trades], [CHECK]))
    assert best_grade(exchange, group, "book") is graded(BOOK, ticker, book_evidence(ticker))
    assert best_grade(exchange, group, "funding") is graded(FUNDING, ticker, Evidence([run_from(1)]))

    # A book cannot check the quotes that are read off it, nor Kraken's, which share neither its clock nor its ids.
    is_checked = not EXCHANGES[exchange].has_quotes_from_books and (exchange, group) != ("KRAKEN", "spot")
    quotes = Evidence([run_from(1)], [CHECK] if is_checked else [])
    assert best_grade(exchange, group, "quote") is graded(QUOTE, ticker, quotes)


@pytest.mark.parametrize(
    ("proved", "checked", "received", "missing", "headline"),
    [
        (999, 0, 1, 0, "99 % proved"),
        (10, 970, 20, 0, "98 % checked"),
        (10, 10, 980, 0, "100 % received"),
        (1, 0, 0, 999, "100 % proved"),
        (0, 0, 0, 1_000, ""),
        (0, 0, 0, 0, ""),
    ],
)
def test_a_headline_names_the_grade_that_most_stored_time_reaches(proved, checked, received, missing, headline):
    assert GradeTotals(dict(zip(Grade, (missing, received, checked, proved), strict=True))).headline == headline
