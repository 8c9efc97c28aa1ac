"""Reads through the reader equal direct ones."""

import json
import random
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest
import zmq

from relay.errors import PeerError, RetryableError, StorageError
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.protocol.envelope import encode
from relay.protocol.v1.read_pb2 import ReadMore, ReadPart, ReadRequest
from relay.reader import scans
from relay.tables.catalog import DamagedTableError, storage_errors
from relay.tables.offsets import SourceOffsets
from relay.tables.pages import PagedTables
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.reader import open_tables
from relay.tables.rows.minute_versions import week_of
from relay.tables.writer import open_writable_tables
from relay_client.common import reader_link
from tests.support.client_world import ready_world
from tests.support.processes import free_port
from tests.support.servers.reader import remote_tables, running_reader
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, add_ticks, bars, lake_in

BTC, DAY, EVER = "BTC/USDT.BINANCE", Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS), Range(0, 2**62)


@pytest.fixture(scope="module")
def where(tmp_path_factory):
    settings = lake_in(tmp_path_factory.mktemp("lake"))
    tables = open_writable_tables(settings)
    add_ticks(tables, range(500), day=1)
    add_ticks(tables, range(500, 1_000))
    tables.merge_bars(bars(range(1_000)), reached=SourceOffsets("history", "c", "t", {0: 1}), batch_id=1)
    return settings


@pytest.fixture(scope="module")
def reader(where):
    with running_reader(where) as address:
        yield address


def test_paged_reads_equal_direct_ones(where, monkeypatch):
    def everything(tables):
        for span in (DAY, EVER):
            for limit in (None, 400, 450):
                yield tables.read_bars_since(BTC, 60, within=span, limit=limit, snapshot_ids=[7])
                yield tables.read_ticks(BTC, within=span, limit=limit)
            yield tables.read_ticks(BTC, within=span)["trade_number"], tables.disagreements(BTC, within=span)
        yield tables.read_bars(BTC, 60, within=DAY, snapshot_id=tables.bars_snapshot_id())
        yield tables.read_gaps(BTC), tables.market_changes(BTC), tables.premature_ranges(), tables.log_reached("c", "t")

    monkeypatch.setattr("relay.reader.scans._PART_BYTES", 4_096)
    monkeypatch.setattr(reader_link, "is_loopback", lambda _: False)  # compressed, as over a network
    with running_reader(where, page_rows=400) as at, remote_tables(at) as remote, closing(open_tables(where)) as direct:
        assert list(everything(remote)) == list(everything(direct))


@pytest.mark.parametrize("rows", [1, 400])
def test_a_page_of_a_sparse_range_ends_after_its_last_bar(where, rows):
    with closing(PagedTables(FollowedCatalog(where))) as tables:
        assert len(tables.read_bars(BTC, 60, within=tables.bars_page(BTC, 60, EVER, rows))) == rows


def test_a_read_resumes_after_the_reader_restarts(where, monkeypatch):
    with ExitStack() as running:
        at, decode, parts = running.enter_context(running_reader(where, page_rows=300)), reader_link._decode_rows, []

        def restart_at_the_second(data):
            parts.append(data)
            if len(parts) == 2:
                running.close()
                running.enter_context(running_reader(where, at, page_rows=200))
            return decode(data)

        monkeypatch.setattr(reader_link, "_decode_rows", restart_at_the_second)
        with remote_tables(at) as remote:
            assert remote.read_bars(BTC, 60, within=DAY)["start"] == bars(range(1_000))["start"]
    with remote_tables(at, request_timeout_seconds=1) as remote, pytest.raises(RetryableError, match=at):
        remote.bars_snapshot_id()


def test_no_mutated_request_causes_an_internal_error(where):
    rng = random.Random(1)
    with running_reader(where) as at, zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        dealer.rcvtimeo, dealer.linger = 60_000, 0
        dealer.connect(at)
        for n in range(150):
            body = bytearray(encode(ReadRequest(kind=n % 14, ticker=BTC, period_seconds=60, end=2**63 - 1, limit=1))[1])
            body[rng.randrange(len(body))] = rng.randrange(256)
            dealer.send_multipart([b"\x01", body])
            part = ReadPart.FromString(dealer.recv_multipart()[-1][1:])
            assert part.error_code not in ("INTERNAL", "STORAGE"), body
            if part.parts:
                dealer.send_multipart(encode(ReadMore(read_id=part.read_id, received=1)))


@pytest.mark.parametrize(
    ("read", "text"),
    [
        (lambda tables: tables.market_changes_of([BTC] * 1_001), "1 to 1,000 tickers"),
        (lambda tables: tables.read_settlements_of([BTC], within=EVER), "ask in parts"),
        (lambda tables: tables.read_bars_of([BTC], 60, within=DAY), "ask in parts"),
        (lambda tables: tables.read_minutes([BTC], 60, within=DAY), "one week"),
        (lambda tables: tables.read_minutes([BTC], 420, within=week_of(FIRST_DAY_NS)), "divide a day"),
        (lambda tables: tables.read_last_rows_of(TICK, [BTC], within=Range(0, 1), names=["price"]), "the columns"),
    ],
)
def test_a_read_of_several_tickers_has_limits_because_it_has_no_pages(reader, read, text):
    with remote_tables(reader) as remote, pytest.raises(PeerError, match=text):
        read(remote)


def test_a_client_with_only_the_gateways_address_imports_no_storage_library(tmp_path):
    port = free_port()
    with (
        ready_world(tmp_path, readers=json.dumps([f"tcp://*:{port}"])) as world,
        running_reader(world.tables, f"tcp://127.0.0.1:{port}"),
    ):
        program = f"""
import sys, relay_client
assert not {{"pyarrow", "structlog", "rich", "prometheus_client", "psutil"}} & set(sys.modules)
with relay_client.Client(request_port={world.ports["request"]}, subscribe_port={world.ports["subscribe"]}) as client:
    assert len(client.history({BTC!r}, end="2024-01-02", last="1h")) == 60
assert not {{"pyiceberg", "sqlalchemy"}} & set(sys.modules)
"""
        subprocess.run([sys.executable, "-c", program], check=True)


def test_an_outage_of_the_storage_is_waited_for_but_a_damaged_table_is_not(where, monkeypatch):
    failures = []
    real_scan = scans.scan

    def scan(*arguments):
        with storage_errors("reading market.ticks"):
            if failures:
                raise failures.pop()
            return real_scan(*arguments)

    monkeypatch.setattr(scans, "scan", scan)
    with running_reader(where) as at:
        failures += [OSError("SlowDown")] * 3
        with remote_tables(at) as remote:
            assert len(remote.read_ticks(BTC, within=DAY)) == 500
        failures += [DamagedTableError("a manifest is truncated")]
        with remote_tables(at) as remote, pytest.raises(StorageError, match="truncated"):
            remote.read_ticks(BTC, within=DAY)
        failures += [OSError("connection refused")] * 1_000
        with remote_tables(at, request_timeout_seconds=1) as remote, pytest.raises(RetryableError):
            remote.read_ticks(BTC, within=DAY)
