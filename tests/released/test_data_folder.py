"""A released data folder opens with every bar, tick, trigger, user event and market."""

import hashlib
import json
import shutil
import tarfile
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace

import pytest

from relay_client import Client, ClientSettings
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

HERE = Path(__file__).parent
FOLDERS = {
    "v1": ("v1/data.tar.xz", "v1/expected.json", ()),
    "v3-kafka": ("v3/data-kafka.tar.xz", "v3/expected-kafka.json", ()),
    "v3-embedded": ("v3/data-embedded.tar.xz", "v3/expected-embedded.json", ("--managers", "3")),
    "v4": ("v4/data.tar.xz", "v4/expected.json", ()),
}
SERIES = {
    "tick": ("ticks", ["trade_number", "time_ns", "price", "amount", "quote_amount", "taker_buy"]),
    "quote": ("quotes", ["time_ns", "bid_price", "bid_amount", "ask_price", "ask_amount"]),
    "derivative": ("derivative_tickers", ["time_ns", "mark_price", "funding_rate", "open_interest"]),
    "liquidation": ("liquidations", ["time_ns", "price", "amount"]),
    "funding": ("funding", ["time_ns", "rate"]),
}
"""By kind: the call that reads it, and the columns in the digest."""


# Two other folders are on Kafka, and one other has format 3.
@pytest.fixture(scope="module", params=["v1", pytest.param("v3-kafka", marks=pytest.mark.soak), "v3-embedded", "v4"])
def released(request, tmp_path_factory):
    data, expected, arguments = FOLDERS[request.param]
    parent = tmp_path_factory.mktemp("restored")
    with tarfile.open(HERE / data) as archive:
        # Debian 12's Python 3.11.2 has no filters.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(parent)
    [folder] = parent.iterdir()
    series = (HERE / data).with_name("series.json")
    added = json.loads(series.read_text()) if series.exists() else {"recordings": [], "series": []}
    (folder / "ingestor" / "spill").mkdir(parents=True, exist_ok=True)
    shutil.copy(HERE / "v1" / "000000000001.spill", folder / "ingestor" / "spill")
    with pytest.MonkeyPatch.context() as patch:
        # The trigger that fired and the user event must not age out of the job table.
        patch.setenv("RELAY_MANAGER_RETENTION_DAYS", "3650")
        if added["recordings"]:
            patch.setenv("RELAY_UP_EXCHANGES", "BINANCE,KRAKEN,COINBASE,OKX,BYBIT")
        # With another seed, rows that were lost and fetched again differ from the stored ones.
        platform = Platform(folder, "--seed", "8", *arguments, cluster_port=5600 if arguments else 0)
    try:
        ports = platform.ports
        settings = ClientSettings(
            request_port=ports["request"], subscribe_port=ports["subscribe"], events_port=ports["events"]
        )
        with Client(settings=settings) as client:
            yield SimpleNamespace(client=client, **added, **json.loads((HERE / expected).read_text()))
    finally:
        platform.close()


def texts(*numbers):
    return [str(number.normalize()) for number in numbers]


def test_every_bar_is_there(released):
    for entry in released.history:
        # The bar that was still open when the folder was written is not in it.
        end = datetime.fromisoformat(entry["rows"][-1][0]) + timedelta(seconds=1)
        bars = released.client.history(entry["ticker"], start=entry["start"], end=end, period=entry["period"])
        assert bars.requests == ()
        rows = [[b.start.isoformat(), *texts(b.open, b.high, b.low, b.close, b.volume)] for b in bars]
        assert rows == entry["rows"]


def test_every_tick_is_there(released):
    for entry in released.ticks:
        ticks = released.client.ticks(entry["ticker"], start=entry["start"], end=entry["end"])
        assert [[t.trade_id, t.time.isoformat(), *texts(t.price, t.amount)] for t in ticks] == entry["rows"]


def test_every_trigger_is_there(released):
    assert {str(trigger.trigger_id) for trigger in released.client.triggers.list()} == set(released.triggers)


def test_every_user_event_is_there(released):
    waiting = [event.payload for event in released.client.events(follow=False)]
    # On a busy machine the jobs start so slowly that the folder's recordings report a stall.
    earlier = [payload for payload in waiting if "stalled_recording" not in payload]
    assert earlier == getattr(released, "events", [])


def test_every_market_is_there(released):
    for exchange, tickers in released.symbols.items():
        assert {symbol.ticker for symbol in released.client.symbols(exchange=exchange)} >= set(tickers)


def exact(value):
    return value.normalize() if isinstance(value, Decimal) else value


def levels(book):
    return book and [(exact(level.price), exact(level.amount)) for level in (*book.bids, *book.asks)]


def digest(client, entry):
    span = {"start": entry["start"], "end": entry["end"]}
    if entry["kind"] == "book":
        found = client.book_samples(entry["ticker"], every="1s", depth=10, **span)
        rows = [levels(book) for book in found]
    else:
        call, columns = SERIES[entry["kind"]]
        found = getattr(client, call)(entry["ticker"], **span)
        rows = [[exact(value) for value in row.values()] for row in found.to_arrow().select(columns).to_pylist()]
    missing = [[hole.start_ns, hole.end_ns] for hole in found.missing]
    return {"rows": len(rows), "sha256": hashlib.sha256(repr(rows).encode()).hexdigest(), "missing": missing}


def test_every_recording_is_there_with_the_rows_and_holes_of_each_kind(released):
    assert sorted(one.name for one in released.client.recordings.list()) == released.recordings
    for entry in released.series:
        assert digest(released.client, entry) == entry["found"], (entry["ticker"], entry["kind"])


def test_spilled_ticks_reach_the_tables(released):
    def stored():
        return list(released.client.ticks("SOL/USDT.BINANCE", start="2026-12-24T23:45:00Z", end="2026-12-24T23:46:00Z"))

    wait_until(lambda: len(stored()) >= 50, what="the spilled ticks to be stored", deadline_s=240)
    assert [(tick.trade_id, tick.price, tick.amount) for tick in stored()] == [
        (str(n), Decimal(15000 + n) / 100, Decimal(n) / 1000) for n in range(1, 51)
    ]
