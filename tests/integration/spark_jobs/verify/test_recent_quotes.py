"""Quotes that were lost beside their book become missing, and sound ones do not."""

import random
import threading
from contextlib import closing

import numpy as np
import pytest

from relay.model.books.validity import GAP
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.ranges import ALL_TIME, Range, intersect, length_ns, subtract
from relay.observability import Counters
from relay.protocol.envelope import encode_record
from relay.protocol.v1.book_pb2 import BookUpdate, Quote
from relay.tables.reader import open_tables
from relay.tables.verify.lost_quotes import LostQuoteFinder
from relay.tables.verify.quote_comparison import comparison_step_ns
from spark_jobs.imports.job import ImportRequest, import_files
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.sink.job import SINKS
from spark_jobs.verify import recent_quotes
from spark_jobs.verify.recent import RecentChecks
from spark_jobs.verify.recent_quotes import RecentQuoteCheck
from tests.support.exchanges.archives import MIDNIGHT, ArchiveLake, S
from tests.support.stored.stream_jobs import DrivenJob

STEP_NS = S // 10
STEPS = 900
RECORDED = Range(MIDNIGHT + 1, MIDNIGHT + 70 * S)


def at(step):
    return MIDNIGHT + step * STEP_NS


def recorded(tmp_path, sent, *, pause=None, without_book=(), reason="the connection has ended", **timing):
    """Return tables in which each market's best bid has changed at every step, and `sent` chooses the quotes."""
    lake = ArchiveLake(tmp_path)
    for ticker, is_sent in sent.items():
        quotes = filter(is_sent, range(STEPS))
        for number, step in enumerate(quotes, MIDNIGHT // 1_000):
            levels = {"bid_price": 99, "bid_amount": 1 + step, "ask_price": 101, "ask_amount": 5}
            times = {"timestamp": at(step), "received_at": at(step) + 9}
            if pause is not None:
                times = dict.fromkeys(times, at(pause.stop if step in pause else step))
            quote = Quote(ticker=ticker, number=number, sequence=1 + step, **times, **levels)
            lake.log.append(QUOTE.log_topic, key=ticker.encode(), value=encode_record(quote))
        for step in range(STEPS):
            if step in without_book and step - 1 not in without_book:
                end = BookUpdate(ticker=ticker, kind=BookUpdate.INVALID, number=MIDNIGHT // 1_000 + step, reason=reason)
                end.MergeFrom(BookUpdate(timestamp=at(step - 1), received_at=at(without_book.stop)))
                lake.log.append(BOOK.log_topic, key=ticker.encode(), value=encode_record(end))
            if step in without_book:
                continue
            update = BookUpdate(ticker=ticker, number=MIDNIGHT // 1_000 + step, timestamp=at(step), sequence=1 + step)
            update.kind = BookUpdate.DELTA if step and step - 1 not in without_book else BookUpdate.SNAPSHOT
            update.received_at = at(pause.stop if step in timing.get("book_pause", pause or ()) else step) + 9
            update.bid_prices.append(99)
            update.bid_amounts.append(1 + step)
            lake.log.append(BOOK.log_topic, key=ticker.encode(), value=encode_record(update))
    for name in SINKS:
        DrivenJob(lambda name=name: STREAMING_JOBS[name](lake.context())).turn()
    started_ns = timing.get("started_ns", MIDNIGHT)
    checks = RecentChecks(lake.settings.tables(), Counters(), now_ns=started_ns)
    checks.poll(started_ns + STEPS * STEP_NS, stopping=threading.Event())
    assert checks.warnings == []
    return lake


def test_a_loss_is_missing_and_a_habit_of_the_exchange_is_not(tmp_path):
    sent = {
        "SOUND/USDT.BINANCE": lambda _: True,
        "ONE/USDT.BINANCE": lambda step: step != 50,
        # This loss spans two of the times that are read at once.
        "LONG/USDT.BINANCE": lambda step: not 190 <= step < 430,
        "LONG/USDT.BITGET": lambda step: not 195 <= step < 215,
        "SAMPLED/USDT.BITGET": lambda step: step % 3 == 0,
        "ODD/USDT.BINANCE": lambda step: step % 3 == 0,
    }
    lake = recorded(tmp_path, sent)
    assert {ticker: lake.missing(ticker, "quote", RECORDED) for ticker in sent} == {
        "SOUND/USDT.BINANCE": [],
        "ONE/USDT.BINANCE": [Range(at(49) + 1, at(51))],
        "LONG/USDT.BINANCE": [Range(at(189) + 1, at(430))],
        "LONG/USDT.BITGET": [Range(at(194) + 1, at(215))],
        "SAMPLED/USDT.BITGET": [],
        "ODD/USDT.BINANCE": [],
    }
    assert len(lake.rows("ONE/USDT.BINANCE", "quote")) == STEPS - 1
    assert {ticker: checked(lake, ticker) for ticker in sent} == {
        "SOUND/USDT.BINANCE": [RECORDED],
        "ONE/USDT.BINANCE": subtract(RECORDED, [Range(at(49), at(51))]),
        "LONG/USDT.BINANCE": subtract(RECORDED, [Range(at(189), at(430))]),
        "LONG/USDT.BITGET": subtract(RECORDED, [Range(at(194), at(215))]),
        "SAMPLED/USDT.BITGET": [RECORDED],
        "ODD/USDT.BINANCE": [],
    }


@pytest.mark.parametrize("ticker", ["ABC/USDT.BINANCE", "ABC/USDT.BITGET"])
def test_quotes_are_only_received_while_their_book_is_broken(tmp_path, ticker):
    lake = recorded(tmp_path, {ticker: lambda step: step != 305}, without_book=range(300, 450))
    assert lake.missing(ticker, "quote", RECORDED) == []
    assert checked(lake, ticker) == subtract(RECORDED, [Range(at(299), at(450))])


def test_quotes_that_were_silent_while_the_book_lost_updates_are_missing(tmp_path):
    mute = range(380, 440)
    sent = {
        "ALL/USDT.BINANCE": lambda step: step not in mute,
        "ALL/USDT.BITGET": lambda step: step not in mute,
        "BOOK/USDT.BINANCE": lambda _: True,
    }
    lake = recorded(tmp_path, sent, without_book=mute, reason=f"{GAP} 380 and 441")
    assert {ticker: lake.missing(ticker, "quote", RECORDED) for ticker in sent} == {
        "ALL/USDT.BINANCE": [Range(at(379) + 1, at(440))],
        "ALL/USDT.BITGET": [Range(at(379) + 1, at(440))],
        "BOOK/USDT.BINANCE": [],
    }


def test_a_quote_that_was_lost_in_a_pause_is_missing_at_its_own_time(tmp_path):
    ticker = "ABC/USDT.BINANCE"
    lake = recorded(tmp_path, {ticker: lambda step: step != 305}, pause=range(300, 320))
    [missing] = lake.missing(ticker, "quote", RECORDED)
    assert at(300) < missing.start_ns < at(305) < missing.end_ns <= at(321)


@pytest.mark.parametrize("ticker", ["ABC/USDT.BINANCE", "ABC/USD.KRAKEN"])
def test_quotes_without_a_timestamp_that_were_held_back_with_their_book_are_kept_and_missing(tmp_path, ticker):
    lake = recorded(tmp_path, {ticker: lambda _: True}, pause=range(300, 346))
    [missing] = lake.missing(ticker, "quote", RECORDED)
    assert at(299) < missing.start_ns < at(301) < at(346) < missing.end_ns < at(352)
    assert len(lake.rows(ticker, "quote")) == STEPS


def test_binances_quotes_that_waited_while_their_book_did_not_are_missing(tmp_path):
    ticker = "ABC/USDT.BINANCE"
    lake = recorded(tmp_path, {ticker: lambda _: True}, pause=range(390, 423), book_pause=())
    [missing] = lake.missing(ticker, "quote", RECORDED)
    assert at(386) < missing.start_ns < at(390) < at(423) < missing.end_ns < at(430)
    assert checked(lake, ticker) == subtract(RECORDED, [missing])


@pytest.mark.parametrize("stopped_s", [1_800, 86_400 * 7])
def test_the_last_minutes_before_a_stop_or_a_backup_are_checked_at_the_next_start(tmp_path, stopped_s):
    ticker = "ABC/USDT.BINANCE"
    lake = recorded(tmp_path, {ticker: lambda step: step != 890}, started_ns=at(STEPS) + stopped_s * S)
    assert lake.missing(ticker, "quote", Range(at(1), at(899))) == [Range(at(889) + 1, at(891))]
    assert checked(lake, ticker) == [RECORDED]


def test_a_repeated_check_that_begins_inside_a_delay_withdraws_no_loss(tmp_path):
    ticker = "ABC/USDT.BINANCE"
    lake = recorded(tmp_path, {ticker: lambda _: True}, pause=range(390, 423), book_pause=())
    missing = lake.missing(ticker, "quote", RECORDED)
    started_ns = at(422) + 15 * 60 * S
    checks = RecentChecks(lake.settings.tables(), Counters(), now_ns=started_ns)
    checks.poll(started_ns + 60 * S, stopping=threading.Event())
    checks.close()
    assert len(missing) == 1
    assert lake.missing(ticker, "quote", RECORDED) == missing


def lost_at_next_call(lake, check, now_ns):
    with closing(open_tables(lake.settings.tables())) as tables:
        return [span for one in check.findings(tables, now_ns, stopping=threading.Event()) for span in one.lost]


@pytest.mark.parametrize(("days", "calls"), [(29, 5), (31, 0)])
def test_the_last_minutes_of_up_to_30_days_ago_are_checked_once_within_the_budget(tmp_path, monkeypatch, days, calls):
    lake = recorded(tmp_path, {"ABC/USDT.BINANCE": lambda step: step != 890})
    monkeypatch.setattr(recent_quotes, "_ROWS_A_CALL_MIN", 100)
    now_ns = MIDNIGHT + days * 86_400 * S
    check = RecentQuoteCheck(now_ns=now_ns, idle_seconds=lambda: 0)
    found = {call: lost for call in range(1, 9) if (lost := lost_at_next_call(lake, check, now_ns))}
    assert found == ({calls: [Range(at(889) + 1, at(891))]} if calls else {})


def test_a_damaged_file_of_the_last_minutes_fails_only_one_call(tmp_path):
    lake = recorded(tmp_path, {"ABC/USDT.BINANCE": lambda _: True})
    for path in tmp_path.glob("**/quotes/**/*.parquet"):
        content = path.read_bytes()
        path.write_bytes(content[:4] + bytes(2_000) + content[2_004:])
    now_ns = MIDNIGHT + 7 * 86_400 * S
    checks = RecentChecks(lake.settings.tables(), Counters(), now_ns=now_ns)
    warnings = []
    for minute in (1, 2):
        checks.poll(now_ns + minute * 60 * S, stopping=threading.Event())
        warnings.append(len(checks.warnings))
    checks.close()
    assert warnings == [1, 0]


def checked(lake, ticker):
    [series] = lake.tables.inventory(ticker, kind="quote", with_grades=True)
    return intersect(RECORDED, series.grades.checked)


@pytest.mark.parametrize(
    ("name", "planted"),
    [
        ("books/binance-spot-btcusdt-2024.gz", 100),
        ("width/binance-coinm-2021.gz", 0),
        ("width/gate-usdt-2023.gz", 0),
        ("width/kucoin-spot-2021.gz", 0),
    ],
)
def test_real_quotes_agree_with_their_books_and_a_planted_loss_does_not(recorded_data, tmp_path, name, planted):
    if not (recorded_data / name).is_file():
        pytest.skip(f"no recording at {recorded_data / name}")
    lake = ArchiveLake(tmp_path)
    import_files(ImportRequest([recorded_data / name], None), lake.settings.tables())
    tickers = list(lake.tables.snapshot(QUOTE).summarized_runs(None, ALL_TIME))
    quotes, books = (lake.tables.snapshot(kind).read_many(tickers, ALL_TIME) for kind in (QUOTE, BOOK))
    assert len(quotes) > 50
    compared = LostQuoteFinder().add(quotes, books).values()
    assert [one.lost for one in compared if one.lost] == []
    assert any(length_ns(one.agreeing) > 5 * S for one in compared)
    chance = random.Random(1)
    times = quotes["time_ns"].to_numpy()
    found = 0
    for _ in range(planted):
        start_ns = int(times[chance.randrange(2_000, len(times) - 2_000)])
        near = quotes.filter(abs(times - start_ns) < 10 * S)
        own = near["time_ns"].to_numpy()
        kept = near.filter((own < start_ns) | (own >= start_ns + S // 2))
        kept = kept.set_column(kept.schema.get_field_index("number"), "number", [np.arange(len(kept))])
        updates = books.filter(abs(books["time_ns"].to_numpy() - start_ns) < 5 * S)
        found += any(one.lost for one in LostQuoteFinder().add(kept, updates).values())
    assert found >= 0.99 * planted


@pytest.mark.parametrize(
    ("markets", "rows_a_minute", "seconds"),
    [(1, 0, 20), (2_000, 60_000, 200), (2_000, 400_000, 60), (2_000, 10**7, 5), (10_000, 0, 240)],
)
def test_many_markets_are_compared_in_longer_steps_as_far_as_their_rows_fit(markets, rows_a_minute, seconds):
    assert comparison_step_ns(markets, rows_a_minute, 60 * S) == seconds * S


@pytest.mark.parametrize(("step_s", "is_found"), [(60, True), (120, False)])
def test_a_loss_is_found_once_a_long_step_is_stored(tmp_path, monkeypatch, step_s, is_found):
    monkeypatch.setattr(recent_quotes, "comparison_step_ns", lambda *_: step_s * S + 15 * 60 * S)
    ticker = "BTC/USDT.BINANCE"
    lake = recorded(tmp_path, {ticker: lambda step: not 300 <= step < 305})
    assert bool(lake.missing(ticker, "quote", RECORDED)) == is_found


def test_a_busy_machine_leaves_the_check_for_later_and_says_so(tmp_path, monkeypatch):
    ticker = "BTC/USDT.BINANCE"
    lake = recorded(tmp_path, {ticker: lambda step: not 600 <= step < 605})
    monkeypatch.setattr(recent_quotes, "_ROWS_A_CALL_MIN", 100)
    monkeypatch.setattr(recent_quotes, "_LATE_NS", 30 * S)
    idle_seconds = iter([0, 0, 1])
    check = RecentQuoteCheck(now_ns=MIDNIGHT, idle_seconds=lambda: next(idle_seconds))

    def lost():
        return lost_at_next_call(lake, check, at(STEPS))

    assert (lost(), "no spare time" in check.warning) == ([], True)
    assert (lost(), check.warning) == ([Range(at(599) + 1, at(605))], "")
