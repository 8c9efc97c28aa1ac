"""Derivative tickers and liquidations: whole states, repeats, and exact numbers through their tables."""

import struct
from decimal import Decimal
from functools import partial
from types import SimpleNamespace

import pytest

from ingestors.exchanges.derivatives import make_derivative, make_liquidation
from ingestors.feeds.engine.ordering import DistinctEvents, Merged
from ingestors.fetch.engine.funding import Settlement, funding_rows_and_coverage
from relay.model.contracts import AmountUnit
from relay.model.kinds.registry import DERIVATIVE, LIQUIDATION
from relay.model.ranges import Range
from relay.protocol.envelope import encode_record
from relay.protocol.v1.contract_pb2 import PastFunding
from relay.protocol.v1.market_pb2 import PastTrades
from relay_client.ccxt.source import RelaySource
from relay_client.stored.stored_records import rows_to_records
from spark_jobs.fetch.rows.decode import read_fetched
from spark_jobs.runtime.records import RawRecord

T, NOW = "BTC/USD:BTC.DERIBIT", 1_750_000_000 * 10**9


def change(offset_ns, **fields):
    return make_derivative(T, time_ns=NOW + offset_ns, received_ns=NOW, **fields)


def liquidation(received_ns):
    fields = {"price": "5e4", "amount": "10.50", "is_long": True, "is_sample": False}
    return make_liquidation(T, time_ns=NOW, received_ns=received_ns, **fields)


def stored(kind, message):
    (value,) = rows_to_records(kind, kind.storage.series_table([message], [0], [0]))
    return value


def test_changes_add_up_to_a_whole_state_whose_time_never_falls():
    merged = Merged()
    merged.take(change(5, mark_price="100.0", funding_rate="0"))
    (state,) = merged.take(change(3, open_interest="7", mark_price="99"))
    assert (state.timestamp, state.mark_price, state.funding_rate, state.open_interest) == (NOW + 5, "100", "0", "7")
    assert not merged.take(change(5, mark_price="100"))
    (state,) = merged.take(change(6, open_interest=""))
    assert not state.HasField("open_interest")


def test_a_liquidation_from_a_second_connection_is_dropped_and_a_twin_in_one_frame_is_not():
    distinct = DistinctEvents()
    assert [len(distinct.take(liquidation(ns))) for ns in (NOW, NOW, NOW + 1)] == [1, 1, 0]


def test_a_rate_with_22_decimals_comes_back_exactly():
    rate = "-0.0000012345678901234567"
    message = change(0, funding_rate=rate, funding_time_ns=NOW + 9, funding_interval_seconds=3_600, mark_price="1e3")
    value = stored(DERIVATIVE, message)
    assert value == DERIVATIVE.value(DERIVATIVE, message)
    assert (value.funding_rate, value.mark_price, value.index_price) == (Decimal(rate), 1_000, None)


def test_a_liquidation_comes_back_with_the_side_of_its_position():
    value = stored(LIQUIDATION, liquidation(NOW))
    assert (value.price, value.amount, value.position_side, value.is_sample) == (50_000, Decimal("10.5"), "long", False)


@pytest.mark.parametrize("text", ["NaN", "-1", "1e30", "1,5"])
def test_an_invalid_price_is_refused(text):
    with pytest.raises(ValueError, match="expected"):
        change(0, mark_price=text)


def test_funding_covers_neither_the_time_before_its_first_settlement_nor_a_hole():
    hour_ns = 3_600 * 10**9
    rates = {NOW + hours * hour_ns + late_ns: "0.1" for hours, late_ns in ((8, 0), (16, 5 * 10**6), (32, 0), (33, 0))}
    listed = [Settlement(time_ns, Decimal(rate)) for time_ns, rate in rates.items()]
    found, covered = funding_rows_and_coverage(listed, Range(NOW, NOW + 99 * hour_ns), settled_ns=NOW + 50 * hour_ns)
    assert [one.interval_seconds // 3_600 for one in found] == [0, 8, 0, 1]
    assert [((one.start_ns - NOW) // hour_ns, (one.end_ns - NOW) // hour_ns) for one in covered] == [(8, 16), (32, 34)]


@pytest.mark.parametrize(
    ("hours", "stated", "intervals", "proved"),
    [
        ((0, 8, 9, 13), (8, 8, 1, 1), [8, 8, 1, 1], [(0, 9)]),
        ((0, 8, 9, 13, 14), (0,) * 5, [0, 8, 1, 0, 1], [(0, 9), (13, 14)]),
        ((0, 1, 5, 6), (1, 1, 4, 1), [1, 1, 4, 1], [(0, 6)]),
        ((0, 1, 2, 6, 10), (0,) * 5, [0, 1, 1, 4, 4], [(0, 10)]),
    ],
)
def test_a_lost_settlement_is_told_from_a_changed_interval(hours, stated, intervals, proved):
    hour_ns = 3_600 * 10**9
    stated_ns = {NOW + at * hour_ns: own * hour_ns for at, own in zip(hours, stated, strict=True)}
    listed = [Settlement(time_ns, Decimal(0)) for time_ns in stated_ns]
    found, covered = funding_rows_and_coverage(
        listed, Range(NOW, NOW + 99 * hour_ns), settled_ns=0, stated_ns=stated_ns
    )
    assert [one.interval_seconds // 3_600 for one in found] == intervals
    assert covered == [Range(NOW + first * hour_ns, NOW + last * hour_ns + 1) for first, last in proved]


@pytest.mark.parametrize(
    ("hours", "listed_hour", "intervals", "proved"),
    [
        ((3, 4, 8, 9), 0, [0, 1, 4, 1], [(3, 9)]),
        ((4, 5, 9, 10), 0, [0, 1, 0, 1], [(4, 5), (9, 10)]),
        ((4, 8, 16, 20), 0, [0, 4, 0, 4], [(4, 8), (16, 20)]),
        ((8, 16), 3, [8, 8], [(3, 16)]),
        ((8, 12), 3, [0, 4], [(8, 12)]),
    ],
    ids=["one usual interval", "off its grid", "one row less", "a new market", "its first row is missing"],
)
def test_an_unusual_time_before_a_settlement_is_covered_only_with_a_reason(hours, listed_hour, intervals, proved):
    def at(hour):
        return (NOW // (24 * 3_600 * 10**9) * 24 + hour) * 3_600 * 10**9

    listed = [Settlement(at(hour), Decimal(0)) for hour in hours]
    listed_ns = listed_hour and at(listed_hour)
    found, covered = funding_rows_and_coverage(listed, Range(at(0), at(99)), settled_ns=0, listed_ns=listed_ns)
    assert [one.interval_seconds // 3_600 for one in found] == intervals
    assert covered == [Range(at(first), at(last) + 1) for first, last in proved]


def _stored(released):
    """Return the rows of a log record of 0.3.0."""
    return read_fetched(RawRecord("market-past", 0, 0, T.encode(), encode_record(released))).rows


def test_a_dividend_is_kept_beside_the_regular_settlement_of_its_millisecond_and_changes_no_interval():
    hour_ns = 3_600 * 10**9
    listed = [Settlement(NOW + hours * hour_ns, Decimal("0.1")) for hours in (0, 8, 16)]
    listed += [Settlement(NOW + hours * hour_ns, Decimal("-0.5"), is_special=True) for hours in (8, 11)]
    found, _ = funding_rows_and_coverage(listed, Range(NOW, NOW + 99 * hour_ns), settled_ns=NOW)
    told = [(one.is_special, one.interval_seconds // 3_600) for one in found]
    assert told == [(False, 0), (False, 8), (True, 0), (True, 0), (False, 8)]
    rows = _stored(PastFunding(ticker=T, fetched_at=NOW + 99 * hour_ns, settlements=found))
    assert len(set(rows["number"].to_pylist())) == 5
    assert rows["is_special"].to_pylist() == [is_special for is_special, _ in told]


def test_fetched_trades_of_an_inverse_contract_have_their_quote_amount():
    columns = {name: struct.pack("<q", one) for name, one in (("times", NOW), ("prices", 50_000), ("amounts", 3))}
    terms = {"contract_size": "100", "is_inverse": True}
    message = PastTrades(ticker=T, fetched_at=NOW, taker_buys=b"1", **columns, **terms)
    assert _stored(message)["quote_amount"].to_pylist() == [300]


def test_ccxt_gets_the_first_settlements_since_a_time_or_else_the_newest():
    hour_ns = 3_600 * 10**9

    class Rates(list):
        missing = ()

    def funding(ticker, *, start, end, unit, timeout):
        times = range(NOW - 99 * hour_ns, NOW, hour_ns)
        return Rates(SimpleNamespace(time_ns=one, rate=Decimal("0.5")) for one in times if start <= one < end)

    source = RelaySource(SimpleNamespace(funding=funding), accepts_simulated=True)
    read = partial(source._funding, NOW, T, until=None, limit=2)
    assert read(since=None) == [[(NOW - hours * hour_ns) // 10**6, 0.5] for hours in (2, 1)]
    assert [at for at, _ in read(since=(NOW - 9 * hour_ns) // 10**6)] == [(NOW - n * hour_ns) // 10**6 for n in (9, 8)]


def test_an_inverse_contract_of_size_one_is_not_the_base_asset():
    unit = AmountUnit(Decimal(1), is_inverse=True)
    assert not unit.is_base
    assert unit.quote_amount(Decimal(30), Decimal(60_000)) == 30
