"""The witnesses of units, ids, whole books and contracts, on a few rows each."""

from decimal import Decimal

import pyarrow as pa
import pytest

from relay.model.books.stored import read_stretches
from relay.model.candles.conventions import CandleConventions
from relay.model.kinds.registry import BOOK, GAP, TICK
from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.ranges import Range
from relay.tables import check_results
from relay.tables.check_results import Difference, DifferenceCollector
from relay.tables.rows.period_sums import PeriodSums
from relay.tables.schema import OHLC_COLUMNS
from relay.tables.verify.candles import NO_CANDLES, StoredCandles, check_against_candles
from relay.tables.verify.contracts import LiveValues
from relay.tables.verify.counts import TradeNumberCheck
from relay.tables.verify.headlines import format_verdict_summary
from relay.tables.verify.units import DayVolume, check_units_against_24h_volume, check_units_against_candles
from relay.tables.verify.verdicts import VerifiedDay
from relay.tables.verify.whole_books import BookSnapshotCheck
from tests.support.feeds.books import pager, table_of
from tests.support.stored.feed_rows import feed_rows, gap_rows
from tests.unit.relay.model.test_stored_books import T0, Recorder, S

SPAN = Range(T0, T0 + 10 * MINUTE_NS)
STARTS = range(SPAN.start_ns, SPAN.end_ns, MINUTE_NS)


def bar(volume, quote_volume):
    prices = dict.fromkeys(("high", "low", "close"), Decimal(50))
    return prices | {"volume": Decimal(volume), "quote_volume": Decimal(quote_volume)}


def candles(starts, volume, quote_volume):
    return pa.Table.from_pylist([bar(volume, quote_volume) | {"start": at // 1_000} for at in starts], OHLC_COLUMNS)


@pytest.mark.parametrize(
    ("covered", "proved", "reason"),
    [
        ([], [SPAN], NO_CANDLES),
        ([SPAN], [Range(T0, T0 + 30 * S)], "no whole minute has all its trades"),
        ([Range(T0 - DAY_NS, T0)], [SPAN], "have no settled candles"),
    ],
)
def test_candles_that_check_nothing_say_which_side_is_lacking(covered, proved, reason):
    stored = StoredCandles(OHLC_COLUMNS.empty_table(), covered)
    result = check_against_candles(PeriodSums(60, CandleConventions()), stored, proved, SPAN)
    assert not result.checked
    assert reason in result.skip_reason


def test_a_factor_in_three_minutes_is_a_wrong_unit_and_a_candle_that_is_behind_is_not():
    theirs = candles(STARTS, 2, 100)
    ours = dict.fromkeys(STARTS, bar(2, 100)) | {STARTS[-1]: bar(6, 300)}
    assert check_units_against_candles(ours, theirs, [SPAN]).differences == ()
    result = check_units_against_candles(dict.fromkeys(STARTS, bar(2, 1_000)), theirs, [SPAN])
    assert result.differences == tuple(Difference(at, "quote_volume", "1000", "100") for at in STARTS)
    assert not check_units_against_candles(ours, theirs[:2], [SPAN]).checked


@pytest.mark.parametrize(
    ("ticker", "value", "stated"), [("A/USD:USD.OKX", 1, (1.92, None)), ("A/USD:A.OKX", 200, (384, 19_200))]
)
def test_the_24_h_volume_shows_a_wrong_contract_size(ticker, value, stated):
    quarters = candles(range(T0 - DAY_NS, T0, 15 * MINUTE_NS), 2, 0)
    day = DayVolume(T0, *(one and Decimal(str(one)) for one in stated), quarters)
    sound = check_units_against_24h_volume(ticker, {T0: bar(2, value)}, day, SPAN)
    assert (sound.checked, sound.differences) == ((SPAN,), ())
    assert check_units_against_24h_volume(ticker, {T0: bar(2, 10 * value)}, day, SPAN).differing == [SPAN]
    assert not check_units_against_24h_volume(
        ticker, {T0: bar(2, value)}, DayVolume(T0, Decimal(1), None, quarters[50:]), SPAN
    ).checked


def counted(places, gaps=None, step_ns=S // 10):
    numbers = TradeNumberCheck()
    numbers.add(feed_rows(TICK.name, ["A/B.OKX"], range(T0, T0 + 5 * step_ns, step_ns), 1).take(places))
    result = numbers.result(SPAN, gaps or GAP.storage.columns.empty_table(), proved=[], now_ns=T0 + DAY_NS)
    return [one.what for one in result.differences]


def test_a_trade_that_is_stored_twice_or_left_out_within_a_feed_differs():
    assert counted([0, 1, 1, 2]) == ["trade 2"]
    assert counted([0, 1, 3, 4]) == ["trades 3 to 3"]


def test_a_hole_that_a_gap_explains_or_that_may_lie_between_two_feeds_is_only_missing():
    gap = gap_rows("A/B.OKX")
    gap = gap.set_column(gap.column_names.index("first_number"), "first_number", pa.array([3]))
    assert counted([0, 1, 3, 4], gap) == counted([0, 1, 3, 4], step_ns=S) == []


def wholes_say(rows, page_rows=10**9):
    wholes = BookSnapshotCheck(SPAN)
    list(wholes.watching(read_stretches(pager(rows, page_rows), SPAN)))
    return {
        result.witness: [(one.stored, one.witnessed) for one in result.differences]
        for result in wholes.results()
        if result.checked
    }


@pytest.mark.parametrize("page_rows", [1, 100])
def test_a_checkpoint_shows_a_wrong_level_below_the_best(page_rows):
    one = Recorder().snapshot(0, [[9, 1], [8, 1]], [[11, 1]]).delta(1, [[8, 5]])
    one.journal.checkpoint()
    rows = table_of(one.delta(2, [[8, 6]]).bodies).to_pylist()
    assert wholes_say(table_of(one.bodies), page_rows) == {"snapshots": [], "spread": []}
    rows[1]["bid_amounts"] = [4]
    assert wholes_say(pa.Table.from_pylist(rows, BOOK.storage.columns), page_rows)["snapshots"] == [
        ("4 at 8", "5 at 8")
    ]


def test_swapped_sides_differ_and_an_auction_does_not():
    swapped = Recorder().snapshot(0, [[12, 1], [11, 1]], [[8, 1], [9, 1]])
    auction = Recorder().snapshot(0, [[12, 1], [7, 1]], [[8, 1], [13, 1]])
    assert [len(wholes_say(table_of(one.bodies))["spread"]) for one in (swapped, auction)] == [1, 0]


def test_history_that_is_far_from_the_live_values_differs():
    times = range(T0 - 60 * MINUTE_NS, SPAN.end_ns, 20 * S)
    row = {"funding_rate": Decimal("0.0008"), "funding_interval_seconds": 28_800, "open_interest": Decimal(500)}
    number = pa.decimal128(38, 18)
    columns = pa.schema(
        {"time_ns": pa.int64(), "funding_rate": number, "funding_interval_seconds": pa.int64(), "open_interest": number}
    )
    live = LiveValues([pa.Table.from_pylist([row | {"time_ns": at} for at in times], columns)])

    def funding(rate):
        settled = {"time_ns": T0, "rate": Decimal(rate), "interval_seconds": 3_600, "is_special": False}
        return live.check_funding([pa.Table.from_pylist([settled])], SPAN)

    def interest(amount):
        return live.check_open_interest([pa.Table.from_pylist([{"time_ns": T0, "amount": Decimal(amount)}])], SPAN)

    results = funding("0.0001"), funding("0.0008"), funding("-0.0001"), interest(510), interest(1_000)
    assert [(bool(result.checked), len(result.differences)) for result in results] == [
        (True, n) for n in (0, 1, 1, 0, 1)
    ]


def test_a_flood_of_differences_is_counted_and_keeps_every_minute(monkeypatch):
    monkeypatch.setattr(check_results, "_LISTED_MAX", 3)
    findings = DifferenceCollector()
    for time_ns in range(SPAN.start_ns, SPAN.end_ns, S):
        if findings.admits(time_ns):
            findings.add(Difference(time_ns, "bid_price", "1", "2"))
    result = findings.result("quotes", [SPAN], "", is_independent=True)
    assert (len(result.differences), result.difference_count) == (12, 600)
    short = result.shortened(1)
    assert (short.difference_count, short.differing) == (600, [SPAN])
    assert check_results.CheckResult.of_dict(short.as_dict()) == short


def test_the_released_names_and_the_stored_keys_of_results_keep_working():
    original = check_results.CheckResult("candles", (SPAN,))
    result = check_results.CheckResult("candles", silence="why", original=original)
    day = VerifiedDay("A/B.OKX", "tick", SPAN, 1, "", testimonies=()).with_testimony(said=result)
    assert day.testimonies == day.results == (result,)
    assert day.share_of(testimony=original) == 1
    assert result.silence == result.skip_reason == day.as_json()["witnesses"][0]["silence"] == "why"
    assert result.as_dict()["excused"] == original.as_dict()
    assert check_results.CheckResult.of_dict(result.as_dict()) == result


def test_fetched_series_do_not_lower_the_share_of_checked_values():
    day = Range(T0, T0 + DAY_NS)
    candles = check_results.CheckResult("candles", checked=(SPAN,))
    files = check_results.CheckResult("files", checked=(day,), is_independent=False)
    trades = VerifiedDay("A/B:B.OKX", "tick", day, 10, None, (candles,))
    funding = VerifiedDay("A/B:B.OKX", "funding", day, 3, None, (files,))
    summary = format_verdict_summary([trades, funding])
    assert summary == "agrees 1, differs 0, unchecked 1; values checked in 100.0 % of the stored time"
