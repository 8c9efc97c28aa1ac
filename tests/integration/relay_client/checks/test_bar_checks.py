"""Refresh, repair and disagreements as a user meets them."""

import json
from decimal import Decimal

import pyarrow as pa
import pytest
from click.testing import CliRunner

from relay.errors import PeerError
from relay.model.times import format_ns
from relay.protocol.v1 import market_pb2, request_pb2
from relay.tables.offsets import SourceOffsets
from relay.tables.writer import open_writable_tables
from relay_client import cli
from spark_jobs.fetch.bars.tick_bars import tick_bars_table
from tests.support.client_world import BTC, bar_rows, coverage_rows, minutes, ready_world

OFFSETS = SourceOffsets("history", "cluster", "topic", {0: 10})
TEN = minutes(0, 10)
ASKED = {"start": TEN.start_ns, "end": TEN.end_ns, "unit": "ns"}


@pytest.fixture
def world(tmp_path):
    with ready_world(tmp_path) as ready:
        yield ready


def append(world, name, rows, **changes):
    rows = pa.Table.from_pylist([row | changes for row in rows.to_pylist()], schema=rows.schema)
    open_writable_tables(world.tables).append(name, rows, reached=OFFSETS, batch_id=1)


def run(world, command, *arguments):
    ports = {f"RELAY_CLIENT_{name.upper()}_PORT": str(world.ports[name]) for name in ("request", "subscribe")}
    return CliRunner().invoke(command, arguments, env=ports, catch_exceptions=False)


def test_the_report_shows_both_values_of_a_disagreement(world):
    world.manager.symbols = lambda _: request_pb2.SymbolReply(markets=[market_pb2.Market(market_id=BTC)])
    world.manager.store(TEN)
    append(world, "tick_bars", tick_bars_table(bar_rows(minutes(0, 1))))
    append(world, "tick_bars", tick_bars_table(bar_rows(minutes(1, 2))), volume=Decimal(7))
    append(world, "tick_bars", tick_bars_table(bar_rows(minutes(2, 3))), volume=Decimal(7), incomplete=True)
    day = format_ns(TEN.start_ns)[:10]
    assert "disagrees: volume 7 from ticks, 0.0000001 fetched" in run(world, cli.report, BTC, "--day", day).output
    [found] = json.loads(run(world, cli.report, BTC, "--day", day, "--json").stdout)[0]["disagreements"]
    assert (found["from_ticks"], found["fetched"]) == ({"volume": "7"}, {"volume": "0.0000001"})


def test_repair_and_refresh_report_how_many_rows_changed(world):
    append(world, "ohlc", bar_rows(TEN, price="40"), fetched_at_ns=0)
    append(world, "coverage", coverage_rows([TEN]), fetched_at_ns=TEN.end_ns)
    assert "1 ranges were stored too early\n" in run(world, cli.repair, "--dry-run").output
    assert world.manager.submits == []
    assert "; 5 rows changed" in run(world, cli.repair).output
    span = ("--start", format_ns(TEN.start_ns), "--end", format_ns(TEN.end_ns))
    assert "refreshed: 5 of 10 rows changed" in run(world, cli.history, BTC, *span, "--refresh").output
    world.manager.faults.ignore_refresh = True
    with world.client() as client, pytest.raises(PeerError, match="does not support refresh"):
        client.history(BTC, **ASKED, refresh=True)


def test_provisional_bars_are_served_while_the_exchange_fails_and_dropped_if_it_withdraws_them(world):
    append(world, "ohlc", bar_rows(TEN), is_provisional=True)
    provisional = [{"start_ns": TEN.start_ns, "end_ns": TEN.end_ns}]
    append(world, "coverage", coverage_rows([TEN]), covered=[], provisional=provisional, settling_seconds=300)
    world.manager.script = lambda _: (request_pb2.HistoryReadyNotification.ERROR, "EXCHANGE_ERROR", [])
    with world.client() as client:
        stale = client.history(BTC, **ASKED)
        assert (len(stale), stale.provisional, stale.missing) == (10, (TEN,), ())
        assert "could not be updated" in stale.warning
        world.manager.store(TEN, with_bars=False)
        assert len(client.history(BTC, **ASKED)) == 0
