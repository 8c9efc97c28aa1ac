"""Past trades on request, and bars that cover their whole period."""

import json
import time
from contextlib import closing
from decimal import Decimal

import pytest

from relay.errors import PeerError
from relay.manager.store_sqlite import SqliteJobStore
from relay.model.ranges import Range
from relay.model.times import parse_iso_ns
from relay.tables.backup.relocation import relocate_tables
from relay.tables.reader import open_tables
from relay_client import Bar, HistoryJoined
from relay_client.common.times import from_ns
from tests.support.platform import MINUTE_NS, Platform
from tests.support.processes import wait_until
from tests.support.stored.lake import lake_in

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

TICKER = "SOL/USDT.BINANCE"


def traded(platform, start_ns, end_ns):
    found, start = [], f"startTime={start_ns // 10**6}"
    while page := platform.simulation(f"/binance/api/v3/aggTrades?symbol=SOLUSDT&limit=1000&{start}"):
        found += [(row["f"], Decimal(row["p"]), Decimal(row["q"])) for row in page if row["T"] * 10**6 < end_ns]
        if len(page) < 1000 or page[-1]["T"] * 10**6 >= end_ns:
            return found
        start = f"fromId={page[-1]['a'] + 1}"
    return found


def test_past_trades_are_fetched_once_and_serve_replays_and_bars_of_any_period(platform):
    platform.wait_ready()
    span, progress = {"start": "2024-03-01T10:00Z", "end": "2024-03-01T10:21Z"}, []
    true = traded(platform, *map(parse_iso_ns, ("2024-03-01T10:00:00Z", "2024-03-01T10:21:00Z")))
    with platform.client() as client:
        assert not len(client.ticks(TICKER, **span))
        assert client.fetch_ticks(TICKER, dry_run=True, **span).trades == len(true) > 0
        ticks = client.ticks(TICKER, fetch=True, on_progress=progress.append, **span)
        assert [(int(tick.trade_id), tick.price, tick.amount) for tick in ticks] == true
        assert (ticks.status, ticks.warning, progress[0].rows, progress[0].covered_ns) == ("OK", "", len(true), 0)
        assert client.fetch_ticks(TICKER, **span).ranges == ()
        costs = client.fetch_ticks([TICKER, "ET*/USDT.BINANCE"], dry_run=True, **span)
        assert (costs[TICKER].trades, costs["ETH/USDT.BINANCE"].trades > 0) == (0, True)

        inner = {"start": "2024-03-01T10:00Z", "end": "2024-03-01T10:20Z", "period": "4m"}
        made, fetched = client.history(TICKER, fetch=False, **inner), client.history(TICKER, **inner)
        names = (
            "start",
            "open",
            "high",
            "low",
            "close",
            "volume",
            "buy_volume",
            "quote_volume",
            "trades",
            "incomplete",
        )
        values = [[[getattr(bar, name) for name in names] for bar in bars if bar.volume] for bars in (made, fetched)]
        assert (made.status, made[0].source, values[0]) == ("OK", "TICKS", values[1])

        later = list(client.replay(TICKER, start="2024-03-01T10:20Z", end="2024-03-01T10:30Z", fetch=True))
        assert [int(tick.trade_id) for tick in later] == [
            row[0] for row in traded(platform, *map(parse_iso_ns, ("2024-03-01T10:20:00Z", "2024-03-01T10:30:00Z")))
        ]
        with pytest.raises(PeerError, match="USTD"):
            client.ticks("SOL/USTD.BINANCE", fetch=True, **span)
    done = platform.command("ticks", TICKER.lower(), "--start=2024-03-01T09:55Z", "--end=2024-03-01T10:30Z", "--json")
    assert "fetching" in done.stderr
    assert json.loads(done.stdout)["is_complete"]


def test_warm_up_bars_join_live_ones_and_the_running_bar_covers_the_whole_day(platform):
    platform.wait_ready()
    market = {"exchange": "binance", "symbols": ["SOL/USDT"]}
    platform.simulation("/control/drive", market | {"per_second": 5})
    try:
        with platform.client() as client:
            with client.subscribe(f"{TICKER}|ohlc:1d") as days:
                day = days.next(timeout=120)
            now = client.history(TICKER, period="1d", last_bars=2, running=True)
            assert [bar.is_final for bar in now] == [True, True, False]
            same = next(bar for bar in now if bar.start == day.start)
            assert (day.incomplete, day.open, now.missing) == (False, same.open, ())
            newer = [
                row
                for row in traded(platform, time.time_ns() - 10 * MINUTE_NS, 2**62)
                if row[0] > int(day.last_trade_id)
            ]
            assert same.volume - day.volume == sum(row[2] for row in newer[: same.trades - day.trades])

            with client.subscribe(f"{TICKER}|ohlc:2", warmup=50) as bars:
                seen, joined = [], None
                for item in bars.items():
                    joined = item if isinstance(item, HistoryJoined) else joined
                    seen += [item] if isinstance(item, Bar) and item.is_final else []
                    if joined and len(seen) >= joined.count + 2:
                        break
            assert joined.is_complete
            assert joined.count >= 50
            starts = [int(bar.start.timestamp()) for bar in seen]
            assert starts == list(range(starts[0], starts[-1] + 1, 2))
    finally:
        platform.simulation("/control/drive", market | {"per_second": 0})


def test_a_recording_fetches_trades_back_to_its_start(platform):
    platform.wait_ready()
    ticker, since_ns = "PEPE/USDT.BINANCE", time.time_ns() - 20 * MINUTE_NS
    with platform.client() as client:
        client.recordings.add(ticker, since=from_ns(since_ns))
        try:
            span = {"start": since_ns, "end": since_ns + 15 * MINUTE_NS, "unit": "ns"}
            wait_until(lambda: client.completeness(ticker, **span).is_complete, what="the past trades", deadline_s=180)
        finally:
            client.recordings.remove(ticker)


def recordings_and_closes(folder, ticker):
    with closing(SqliteJobStore(folder / "manager" / "jobs.sqlite")) as store:
        recordings = [one.name for one in store.load().recordings]
    relocate_tables(lake_in(folder / "lake"))
    with closing(open_tables(lake_in(folder / "lake"))) as tables:
        return recordings, tables.read_bars(ticker, 60, within=Range(0, 4 * 10**18))["close"].to_pylist()


@pytest.mark.parametrize("opened_by", ["tables", pytest.param("platform", marks=pytest.mark.release)])
def test_a_backup_of_the_running_platform_opens_with_its_rows_recordings_and_deletions(platform, tmp_path, opened_by):
    platform.wait_ready()
    ticker, hour = "MATIC/USDT.BINANCE", {"start": "2023-05-01T00:00Z", "end": "2023-05-01T01:00Z"}
    with platform.client() as client:
        bars = list(client.history(ticker, **hour))
        client.recordings.add(TICKER, bars="1d")
        deleted = platform.command(
            "data", "delete", ticker, "--start=2023-05-01T00:50Z", "--data", str(platform.folder), "--yes"
        )
        assert "deleted" in deleted.stdout, deleted.stderr
        done = platform.command("backup", str(tmp_path / "copy"))
        client.recordings.remove(TICKER)
    assert done.returncode == 0, done.stderr
    if opened_by == "tables":
        assert recordings_and_closes(tmp_path / "copy", ticker) == ([TICKER], [bar.close for bar in bars[:50]])
        return
    with closing(Platform(tmp_path / "copy", "--event-log", "embedded")) as restored, restored.client() as client:
        assert [entry.name for entry in client.recordings.list()] == [TICKER]
        assert list(client.history(ticker, fetch=False, **hour)) == bars[:50]
        assert list(client.history(ticker, **hour)) == bars
