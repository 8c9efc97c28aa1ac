"""The estimate of exchange times, on hosts whose clocks step and drift."""

import numpy as np
import pyarrow as pa
import pytest

from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.tables.read.exchange_clock import UNKNOWN, ExchangeClock

MS = 10**6
SECOND = 10**9
HOUR = 3_600 * SECOND
START = 480_000 * HOUR


def reader(kind, rows):
    def read(within, columns):
        inside = [row for row in rows if within.start_ns <= row["time_ns"] < within.end_ns]
        return pa.Table.from_pylist(inside, kind.storage.columns).select(columns.names), within.end_ns

    return read


def message(time_ns, delay_ns, **more):
    return {"time_ns": time_ns, "received_ns": time_ns + delay_ns, "backfill": False, **more}


def clock_of(trades, books=()):
    return ExchangeClock(reader(TICK, trades), reader(BOOK, books))


@pytest.mark.parametrize("trades_from", [None, "one.gz"])
@pytest.mark.parametrize("quotes_from", [None, "one.gz", "other.gz"])
def test_where_prices_prove_nothing_only_their_own_source_dates_quotes(trades_from, quotes_from):
    trades = reader(TICK, [message(START + SECOND, 10 * MS, imported_from=trades_from, price=2, taker_buy=True)])
    quotes = [message(START + at * SECOND, 0, imported_from=quotes_from, bid_price=1, ask_price=2) for at in range(3)]
    [estimate] = ExchangeClock(trades, reader(BOOK, []), reader(QUOTE, quotes)).to_exchange(np.array([START]))
    assert (estimate != UNKNOWN) == (trades_from == quotes_from)


def test_each_source_of_one_hour_keeps_its_own_clock():
    hosts = [(START, 2 * SECOND, None), (START + HOUR // 3, -2 * SECOND, "one.gz"), (START + HOUR // 2, 0, "lone.csv")]
    trades = [message(at, delay, imported_from=name) for at, delay, name in hosts[:2]]
    quotes = [message(at + delay, 0, imported_from=name) for at, delay, name in hosts]
    clock = ExchangeClock(reader(TICK, trades), reader(BOOK, []), reader(QUOTE, quotes))
    assert clock.times_of(pa.Table.from_pylist(quotes)).tolist() == [
        START + 5 * MS,
        START + HOUR // 3 + 5 * MS,
        UNKNOWN,
    ]


def test_the_backlog_of_a_pause_does_not_enter_the_estimate():
    times = (1_699_999_200 + np.arange(600)) * 10**9
    resumed_ns = int(times[360])
    trades = [
        message(one, 10**7 + (resumed_ns - one if times[120] <= one < resumed_ns else 0)) for one in times.tolist()
    ]
    errors = clock_of(trades).to_exchange(times + 10**7) - times
    assert 0 <= errors.min() <= errors.max() <= 5 * 10**6


@pytest.mark.parametrize("step_s", [-200, -2, 2, 200])
def test_a_step_of_the_hosts_clock_makes_no_row_early_and_keeps_the_order(step_s):
    def delay(time_ns):
        return 20 * MS + step_s * SECOND * (time_ns >= START + HOUR + 7 * SECOND)

    times = np.arange(START + HOUR - 900 * SECOND, START + HOUR + 900 * SECOND, SECOND)
    clock = clock_of([message(time_ns, delay(time_ns)) for time_ns in times.tolist()])
    received = times + [delay(time_ns) for time_ns in times.tolist()]
    estimates = clock.to_exchange(received)
    assert (estimates >= times).all()
    assert (estimates - times)[[100, -300]].tolist() == [MS, MS]
    assert (np.diff(clock.to_exchange(np.sort(received))) >= 0).all()
    assert ((estimates[:, None] < times) == (received[:, None] < clock.to_receipt(times))).all()
    assert [clock.to_exchange(received[at : at + 1])[0] for at in range(0, 1_800, 50)] == estimates[::50].tolist()


def test_a_lone_trade_dates_the_hours_next_to_it_with_a_wider_margin():
    clock = clock_of([message(START + SECOND, 20 * MS)])
    times = np.array([START - HOUR - 1, START - HOUR, START + 2 * HOUR - 1, START + 2 * HOUR])
    assert clock.to_receipt(times).tolist() == [UNKNOWN, times[1] + 15 * MS, times[2] + 15 * MS, UNKNOWN]
    assert clock.to_exchange(times + 15 * MS).tolist() == [UNKNOWN, times[1], times[2], UNKNOWN]


@pytest.mark.parametrize(
    "trade",
    [
        message(START, MS, backfill=True),
        message(START, MS, fetched_from="api"),
        message(START, 0),
        message(START, -START),
        message(START, HOUR),
    ],
)
def test_a_trade_that_did_not_arrive_live_dates_nothing(trade):
    assert clock_of([trade]).to_receipt(np.array([START])).tolist() == [UNKNOWN]


def test_rows_that_only_repeat_a_book_are_no_messages():
    books = [
        message(START, -SECOND, number=1, kind="SNAPSHOT"),
        message(START + SECOND, 20 * MS, number=2, kind="DELTA"),
        message(START + 6 * SECOND, 20 * MS - 5 * SECOND, number=3, kind="DELTA"),
        message(START + 7 * SECOND, -3 * SECOND, number=90, kind="DELTA"),
    ]
    assert clock_of([], books).to_receipt(np.array([START])).tolist() == [START + 15 * MS]
