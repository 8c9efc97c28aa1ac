"""An exchange changes a field: the feed reports it, a correction mends it, and the tables name that correction."""

import re
import time

import pyarrow as pa
import pytest
from click.testing import CliRunner

from ingestors.exchanges.binance.stand_in import socket as binance_socket
from ingestors.simulation.server import SimulatedExchange
from relay.model.kinds.registry import BOOK
from relay.model.periods import HOUR_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.tables.verify.days import verdicts_by_market
from relay.tables.verify.market_check import MarketDay
from relay.transport.sinks import PublisherSink
from relay_client.cli.verify_summary import exchange_lines
from relay_client.stored.tick_flows import completeness_by_ticker
from spark_jobs.imports.cli import command
from spark_jobs.runtime.records import RawRecord
from spark_jobs.sink.decode import decode_records
from tests.integration.spark_jobs.imports.test_fill import Installation
from tests.integration.spark_jobs.imports.test_import import BTC
from tests.integration.spark_jobs.imports.test_import_raw import again, ingestor, store, stored_book
from tests.support.exchanges.stand_in import in_loop
from tests.support.processes import eventually

RENAMED = "BINANCE book field data.U -> data.first"
REMOVED = "BINANCE book field data.U -> gone"


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Installation(tmp_path / "ours")


def rename_field(monkeypatch):
    written = binance_socket.book_event
    monkeypatch.setattr(binance_socket, "book_event", lambda *a, **k: written(*a, **k).replace('"U":', '"first":'))


def unmatched(report):
    return [found[1] for one in report["warnings"] if (found := re.search("matched no raw message: (.*);", one))]


def completeness(lake, within):
    return completeness_by_ticker(lake.reader, BOOK, [BTC], within, now_ns=time.time_ns())[BTC]


@in_loop
async def test_a_renamed_field_is_reported_and_the_lost_time_is_parsed_again(tmp_path, ours, monkeypatch):
    async with SimulatedExchange() as server, ingestor(server, tmp_path, BTC, ["book"]) as feed:
        await feed.flow(5)
        rename_field(monkeypatch)
        start_ns = time.time_ns()
        await eventually(lambda: feed.counters.get("live.binance.trades.bad") >= 20, what="unreadable updates")
        await eventually(lambda: feed.live.changes, what="the report")
        [change] = feed.live.changes
    assert re.search("missing.*`U`", change.reason)
    assert (change.kind, change.ticker, '"first":' in change.raw_message) == ("book", BTC, True)
    async with SimulatedExchange() as server, ingestor(server, tmp_path, BTC, ["book"], corrections=[RENAMED]) as later:
        await later.flow()
    store(ours, BOOK, [*feed.rows(BOOK), *later.rows(BOOK)])
    within = Range(start_ns - 2 * 10**8, start_ns + 6 * 10**8)
    wider = Range(within.start_ns, time.time_ns())
    [planned] = again(ours, tmp_path, wider, "--fill", "--dry-run", "--correct", RENAMED)["series"]
    assert (planned["added"] > 0, completeness(ours, within).corrections) == (True, ())
    assert unmatched(again(ours, tmp_path, wider, "--fill", "--correct", RENAMED)) == []
    assert stored_book(ours, within)[0] == []
    report = completeness(ours, within)
    assert (report.book_evidence, report.corrections) == ("sequence", (RENAMED,))


@in_loop
async def test_a_removed_check_shows_in_the_time_that_was_recorded_without_it(tmp_path, ours, monkeypatch):
    rename_field(monkeypatch)
    # A recorded book usually has no subscriber.
    monkeypatch.setattr(PublisherSink, "knows_readers", True)
    async with SimulatedExchange() as server, ingestor(server, tmp_path, BTC, ["book"], corrections=[REMOVED]) as feed:
        await feed.flow(5)
    logged = enumerate(feed.log.read(BOOK.log_topic, key=BTC.encode(), limit=10_000))
    records = pa.Table.from_pylist([RawRecord("", 0, at, one.key, one.value)._asdict() for at, one in logged])
    decoded = decode_records(records, [BOOK], seen_at_us=0)
    ours.store(BOOK, decoded.rows["books"])
    within = Range(feed.rows(BOOK)[0].timestamp, time.time_ns())
    unmarked = completeness(ours, within)
    ours.writer.merge_spans(decoded.spans)
    report = completeness(ours, within)
    assert (report.book_evidence, report.corrections) == ("none", (REMOVED,))
    assert report.covered_ns == unmarked.covered_ns > 0
    assert completeness(ours, Range(*(one - HOUR_NS for one in (within.start_ns, within.end_ns)))).corrections == ()
    [verdicts] = verdicts_by_market(ours.reader, [MarketDay(BTC, within, frozenset({"book"}))])
    assert list(exchange_lines(verdicts))[-1].split(maxsplit=1) == ["corrected:", REMOVED]


@in_loop
async def test_corrections_that_match_no_raw_message_are_reported(tmp_path, ours):
    start_ns = time.time_ns()
    async with SimulatedExchange() as server, ingestor(server, tmp_path, BTC, ["book"]) as feed:
        await feed.flow(5)
    within = Range(start_ns, time.time_ns())
    idle = [RENAMED, "BINANCE book channel depth@100ms -> deep", "BINANCE trades field data.p -> data.price"]
    for mode in ("--fill", "--replace"):
        assert unmatched(again(ours, tmp_path, within, mode, "--dry-run", "--correct", ",".join(idle))) == idle
    address = "BINANCE book address /stream -> /secret"
    given = ["--raw", BTC, "--start", format_ns(start_ns), "--raw-folder", tmp_path / "raw"]
    given += ["--output", tmp_path / "capture.gz", "--config", ours.data / "job.toml"]
    said = CliRunner().invoke(command, [*map(str, given), "--correct", RENAMED, "--correct", address]).stderr
    assert unmatched({"warnings": said.splitlines()}) == ["BINANCE book address", RENAMED]
