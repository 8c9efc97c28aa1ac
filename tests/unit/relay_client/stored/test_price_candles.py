"""Candles of the mark price in a longer period."""

from relay.model.kinds.candles.value import candle_number
from relay.model.kinds.registry import MARK
from relay_client.stored.price_candles import rolled_up
from relay_client.stored.stored_records import rows_to_records

START = 1_699_999_200 * 10**9
MINUTE = 60 * 10**9


def candle(minute, period_seconds, *prices):
    start_ns = START + minute * MINUTE
    fields = dict(zip(("open", "high", "low", "close"), map(str, prices), strict=True))
    number = candle_number(start_ns, period_seconds)
    return MARK.message(ticker="A/B:B.X", timestamp=start_ns, number=number, period_seconds=period_seconds, **fields)


def test_a_candle_is_made_only_of_all_its_parts_and_of_the_finest_period_that_has_them():
    stored = [
        candle(0, 60, 5, 6, 4, 6),
        candle(0, 120, 1, 1, 1, 1),
        candle(1, 60, 6, 9, 5, 7),
        candle(2, 60, 7, 7, 7, 7),
        candle(2, 120, 7, 8, 2, 3),
        candle(3, 180, 1, 1, 1, 1),
        candle(5, 60, 3, 3, 3, 3),
    ]
    rows = MARK.storage.series_table(stored, [0] * 7, [0] * 7)
    found = [
        (one.time_ns, one.period_seconds, one.open, one.high, one.low, one.close)
        for one in rows_to_records(MARK, rolled_up(rows, START, 120))
    ]
    assert found == [(START, 120, 5, 9, 4, 7), (START + 2 * MINUTE, 120, 7, 8, 2, 3)]
    assert not len(rolled_up(rows, START, 3_600))
    assert not len(rolled_up(rows.slice(0, 0), START, 60))
