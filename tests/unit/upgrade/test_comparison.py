"""The comparison of the upgrade check notices planted faults."""

from datetime import UTC, datetime
from functools import cache

import pytest

from relay.model.periods import MILLISECOND_NS, SECOND_NS
from relay.model.ranges import Range
from tests.upgrade.comparison.books import compare_samples, compare_updates
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Findings, Series
from tests.upgrade.comparison.floors import check_floor
from tests.upgrade.comparison.kept import compare_kept
from tests.upgrade.comparison.quotes import BEFORE_HOLE, compare_quotes
from tests.upgrade.comparison.trades import compare_trades, true_trades
from tests.upgrade.comparison.truth import Truth

START_NS = 1_790_000_040 * SECOND_NS
SPAN = Range(START_NS, START_NS + 4 * SECOND_NS)
KRAKEN = "BTC/USD.KRAKEN"
OKX = "BTC/USDT.OKX"
truth_of = cache(Truth)


def trades(ticker):
    names = ("price", "amount", "quote_amount", "taker_buy", "is_block")
    return [
        {"trade_number": row.key, "time_ns": row.time_ns, **dict(zip(names, row.values, strict=True))}
        for row in true_trades(truth_of(ticker), SPAN)
    ]


def quotes(ticker):
    delay_ns = 20 * MILLISECOND_NS if ticker == KRAKEN else 0
    names = ("bid_price", "bid_amount", "ask_price", "ask_amount")
    return [
        {"number": number, "time_ns": one.time_ns + delay_ns, "sequence": one.sequence}
        | dict(zip(names, one.values, strict=True))
        for number, one in enumerate(truth_of(ticker).quotes(SPAN))
    ]


def compared(compare, ticker, rows, missing=()):
    findings = Findings()
    compare(Series(ticker, "any", findings), rows, truth_of(ticker), Claim(SPAN, missing))
    return findings


def faults(compare, ticker, rows, missing=()):
    return [one.what for one in compared(compare, ticker, rows, missing).differences]


each_series = pytest.mark.parametrize(
    ("compare", "ticker", "make"),
    [(compare_trades, OKX, trades), (compare_quotes, OKX, quotes), (compare_quotes, KRAKEN, quotes)],
)


@each_series
def test_true_rows_have_no_difference(compare, ticker, make):
    assert faults(compare, ticker, make(ticker)) == []


@each_series
def test_a_lost_row_is_noticed_unless_its_time_is_missing(compare, ticker, make):
    rows = make(ticker)
    lost_ns = rows.pop(5)["time_ns"]
    assert faults(compare, ticker, rows) == ["lost"]
    assert faults(compare, ticker, rows, [(lost_ns - 50 * MILLISECOND_NS, lost_ns + 1)]) == []


@each_series
def test_a_doubled_row_is_noticed(compare, ticker, make):
    rows = make(ticker)
    rows.append(rows[-1] | {"number": len(rows)})
    assert faults(compare, ticker, rows) == ["doubled"]


@each_series
def test_an_altered_row_is_noticed_even_in_missing_time(compare, ticker, make):
    rows = make(ticker)
    rows[5]["amount" if make is trades else "bid_amount"] += 1
    assert faults(compare, ticker, rows, [(SPAN.start_ns, SPAN.end_ns)]) == ["altered"]


def test_only_half_a_second_of_quotes_may_be_lacking_before_missing_time():
    hole_ns = START_NS + 2 * SECOND_NS
    findings = compared(compare_quotes, KRAKEN, quotes(KRAKEN)[:10], [(hole_ns, SPAN.end_ns)])
    assert [one.what for one in findings.differences] == ["lost"] * 6
    assert findings.exemptions == {BEFORE_HOLE: 4}


def test_a_quote_that_is_over_three_seconds_late_is_noticed():
    rows = quotes(KRAKEN)
    rows[-1]["time_ns"] += 4 * SECOND_NS
    assert faults(compare_quotes, KRAKEN, rows) == ["misdated"]


def test_an_altered_level_of_a_book_is_noticed():
    sample = {"time": datetime.fromtimestamp(START_NS // SECOND_NS, UTC), "is_valid": True}
    for side, levels in zip(("bids", "asks"), truth_of(OKX).book(START_NS, 3), strict=True):
        for place, (price, amount) in enumerate(levels):
            sample |= {f"{side}[{place}].price": price, f"{side}[{place}].amount": amount}
    assert faults(compare_samples, OKX, [sample]) == []
    sample["asks[2].amount"] += 1
    assert faults(compare_samples, OKX, [sample]) == ["altered"]


def test_a_lost_update_of_a_book_is_noticed():
    rows = [row | {"part": 0, "kind": "DELTA", "has_changes": True} for row in quotes(OKX)]
    del rows[5]
    assert faults(compare_updates, OKX, rows) == ["lost"]


def test_a_changed_row_of_the_release_is_noticed_and_a_new_column_is_not():
    findings = Findings()
    before = trades(OKX)
    after = [row | {"new": 1} for row in before]
    after[5]["price"] += 1
    compare_kept(Series(OKX, "tick", findings), before, after)
    assert [one.time_ns for one in findings.differences] == [before[5]["time_ns"]]


def test_calling_everything_missing_does_not_pass():
    findings = Findings()
    check_floor(Series(OKX, "quote", findings), Claim(SPAN, [(SPAN.start_ns, SPAN.end_ns)]), rows=10, minutes=60)
    assert [one.what for one in findings.differences] == ["too little"]
