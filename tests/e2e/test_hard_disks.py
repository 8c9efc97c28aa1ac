"""A whole platform on a disk image that fills, and that loses its power (docs/operations.md)."""

import json
import os
import signal
import threading
import time
from contextlib import closing, contextmanager, suppress

import psutil
import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from relay.disk.room import SpaceNeed
from relay.eventlog.kafka import KafkaEventLog
from relay.eventlog.port import HELD_MS
from relay_client import Quote, Tick
from tests.support.disks import image_disk
from tests.support.platform import Platform
from tests.support.processes import is_alive, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_500)]
TICKER = "BTC/USDT.BINANCE"
OTHER = "ETH/USDT.BINANCE"
DISK_MEBIBYTES = 1_024


@pytest.fixture(params=["kafka", "embedded"])
def log_name(request):
    return request.param


@pytest.fixture
def disk(tmp_path):
    with image_disk(tmp_path / "disk", DISK_MEBIBYTES) as mounted:
        yield mounted


@pytest.fixture
def platform(disk, log_name, tmp_path, monkeypatch):
    recordings = [{"ticker": ticker, "kinds": ["tick", "quote", "book"]} for ticker in (TICKER, OTHER)]
    monkeypatch.setenv("RELAY_UP_EXCHANGES", "BINANCE")
    monkeypatch.setenv("RELAY_UP_WEB", "false")
    monkeypatch.setenv("RELAY_UP_RECORDINGS", json.dumps(recordings))
    folder = disk.folder / "data"
    folder.mkdir()
    # The output of relay up goes to a terminal or a journal, which is not on this disk.
    (folder / "up.log").symlink_to(tmp_path / "up.log")
    os.sync()
    with closing(Platform(folder, "--event-log", log_name, is_demo=True)) as running:
        with running.client() as client:
            wait_until(lambda: len(client.quotes(TICKER, last="1h")), what="stored quotes", deadline_s=300, every_s=1)
        yield running


def _said(platform):
    return platform.process.log.read_text()


def _log_of(platform):
    return closing(KafkaEventLog(f"127.0.0.1:{platform.ports['kafka']}", client_id="test"))


def _identities(platform):
    with _log_of(platform) as log:
        return [log.identity(f"market-{name}") for name in ("tick", "quote", "book", "ohlc")]


def _received(items, count):
    """Return at least so many further trades and quotes."""
    found = {Tick: [], Quote: []}
    while min(map(len, found.values())) < count:
        item = items.next(timeout=180)
        found.get(type(item), []).append(item)
    return found[Tick], found[Quote]


def _wait_until_stored(client, ticks, quotes):
    def is_stored():
        ids = {tick.trade_id for tick in client.ticks(TICKER, last="1h")}
        return ids >= {tick.trade_id for tick in ticks} and set(client.quotes(TICKER, last="1h")) >= set(quotes)

    wait_until(is_stored, what="every trade and quote in the tables", deadline_s=400, every_s=2)


@contextmanager
def _kept_full(disk):
    """Another program takes all space, also what becomes free."""

    def fill():
        while not done.wait(0.2):
            disk.fill()

    done = threading.Event()
    disk.fill()
    filler = threading.Thread(target=fill)
    filler.start()
    try:
        yield
    finally:
        done.set()
        filler.join()


def _set_retention(platform, topic, milliseconds):
    """The setting counts in hours."""
    entry = ConfigEntry("retention.ms", str(HELD_MS + milliseconds), incremental_operation=AlterConfigOpType.SET)
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{platform.ports['kafka']}", "log_level": 0})
    for done in admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]).values():
        done.result()


def test_a_full_disk_loses_nothing_and_the_commands_make_room(disk, platform, monkeypatch):
    identities = _identities(platform)
    with platform.client() as client, client.subscribe([TICKER, f"{TICKER}|quote"], timeout=180) as items:
        ticks, quotes = _received(items, 20)
        with _kept_full(disk):
            with suppress(ProcessLookupError, TypeError):
                platform.kill("kafka")
            wait_until(lambda: "waits for room" in _said(platform), what="the log to wait")
            status = platform.command("status")
            assert (status.returncode, "the disk is full" in status.stdout) == (1, True), status.stdout + status.stderr
            while (item := items.next(timeout=0)) is not None:
                (ticks if isinstance(item, Tick) else quotes if isinstance(item, Quote) else []).append(item)
            more_ticks, more_quotes = _received(items, 100)
        assert platform.parts()["kafka"]["pid"] is None
        disk.make_room()
        _wait_until_stored(client, ticks + more_ticks, quotes + more_quotes)
    assert _identities(platform) == identities

    filled_ns = time.time_ns()
    disk.fill()
    wait_until(lambda: _said(platform).count("is full, so nothing new is stored") == 2, what="the warning")
    files = set(platform.folder.glob("lake/warehouse/market*/books/data/**/*.parquet"))
    deleted = platform.command("data", "delete", OTHER, "--yes", deadline_s=400)
    assert "their disk space is free" in deleted.stdout, deleted.stdout + deleted.stderr
    assert not all(path.exists() for path in files)

    monkeypatch.setenv("RELAY_JOB_TOPIC_RETENTION_HOURS", "1")
    restarted = platform.command("restart", deadline_s=900)
    assert restarted.returncode == 0, restarted.stdout + restarted.stderr
    assert disk.free_bytes > SpaceNeed.LOG_START.required_free_bytes(DISK_MEBIBYTES << 20)
    _set_retention(platform, "market-tick", 1)
    with _log_of(platform) as log:
        wait_until(lambda: any(log.start_offsets("market-tick")), what="old records to go", deadline_s=300, every_s=1)
    assert _identities(platform) == identities
    assert not any(count for name, count in platform.counters("history").items() if "lost_to_retention" in name)

    # Three ingestors in turn have held these rows, and none could reach the log.
    within = {"start": filled_ns, "end": time.time_ns(), "unit": "ns"}
    disk.make_room()
    with platform.client() as client:

        def holes():
            return [hole for read in (client.quotes, client.book_updates) for hole in read(TICKER, **within).missing]

        with suppress(AssertionError):
            wait_until(lambda: not holes(), what="the rows of the restart", deadline_s=240, every_s=2)
        assert holes() == []


def _kill_everything(platform):
    root = psutil.Process(platform.process.pid)
    family = [root, *root.children(recursive=True)]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for process in family:
            with suppress(psutil.Error):
                process.send_signal(number)
        if number == signal.SIGSTOP:
            yield
    platform.process.kill()
    wait_until(lambda: not any(is_alive(process.pid) for process in family), what="the processes to end")


def _tear(segment):
    """Append the first half of a batch, and the zeros of a block that was never written."""
    content = segment.read_bytes()
    length = 12 + int.from_bytes(content[8:12], "big")
    with segment.open("ab") as file:
        file.write(content[: length // 2] + bytes(length))


def test_after_a_power_cut_the_platform_comes_back_without_help(disk, platform):
    identities = _identities(platform)
    os.sync()
    with platform.client() as client, client.subscribe([TICKER, f"{TICKER}|quote"], timeout=180) as items:
        _wait_until_stored(client, *_received(items, 20))
        stored_quotes = list(client.quotes(TICKER, last="1h"))
        ticks, _ = _received(items, 20)
        for _ in _kill_everything(platform):
            disk.cut_power()
    disk.power_on()
    segments = [path for path in platform.folder.glob("*/**/market-*/*.log") if path.stat().st_size > 12]
    newest = {path.parent: path for path in sorted(segments)}
    assert len(newest) >= 3
    for segment in newest.values():
        _tear(segment)

    platform.start()

    assert _identities(platform) == identities
    with platform.client() as client, client.subscribe([TICKER, f"{TICKER}|quote"], timeout=180) as items:
        later_ticks, later_quotes = _received(items, 20)
        _wait_until_stored(client, ticks + later_ticks, stored_quotes + later_quotes)
        ids = [tick.trade_id for tick in client.ticks(TICKER, last="1h")]
    assert len(ids) == len(set(ids))
