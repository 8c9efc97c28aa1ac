"""Calls, SQL and exports return late quotes only by their name."""

import csv

import pytest

from relay.errors import SettingsError
from relay.model.tickers import parse_ticker
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.feed_rows import feed_rows
from tests.support.stored.research import START_NS

TICKER = "BTC/USDT.BINANCE"
SPAN = {"start": START_NS, "end": START_NS + 100, "unit": "ns"}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("late")) as running, running_reader(running.tables) as running.reader:
        tables = open_writable_tables(running.tables)
        for name, first in (("quotes", 1), ("late_quotes", 11), ("quotes", 21)):
            rows = feed_rows("quote", [TICKER], [START_NS + first, START_NS + first + 1], first)
            tables.commit_series(name, [store(FeedBatch(tables.version(name), rows), Policy.APPEND)])
        yield running


@pytest.fixture(params=["direct", "reader"])
def client(world, request):
    with world.client(**({"reader_endpoint": world.reader} if request.param == "reader" else {})) as opened:
        yield opened


def test_calls_and_sql(client):
    assert client.quotes(TICKER, **SPAN).to_arrow()["number"].to_pylist() == [1, 2, 21, 22]
    late = client.records(TICKER, kind="late_quotes", **SPAN)
    assert [one.message.number for one in late] == [11, 12]
    assert late.missing == (late.span,)
    assert sum(map(len, client.batches(f"{TICKER}|late_quotes", **SPAN))) == 2
    assert [one.kind for one in client.inventory(TICKER)] == ["quote"]
    for table, numbers in (("quotes", [1, 2, 21, 22]), ("late_quotes", [11, 12])):
        found = client.sql(f"FROM {table} SELECT number ORDER BY number")
        assert found["number"].to_pylist() == numbers


def test_they_cannot_be_fetched_or_replayed(client):
    with pytest.raises(SettingsError, match="expected the kind"):
        client.records(TICKER, kind="late_quotes", fetch=True, **SPAN)
    with pytest.raises(SettingsError, match="expected a topic"):
        client.replay(f"{TICKER}|late_quotes", **SPAN)


def test_an_export_marks_them_so_that_no_import_takes_them_for_quotes(world, tmp_path):
    path = tmp_path / "late.csv"
    result = relay(world, "export", TICKER, "--kind", "late_quotes", "--output", str(path))
    assert result.returncode == 0, result.stderr
    rows = csv.DictReader(path.read_text().splitlines())
    assert [(row["number"], row["kind"]) for row in rows] == [("11", "latequote"), ("12", "latequote")]
    with pytest.raises(SettingsError, match="nobody knows when"):
        run_import(ImportRequest([path], parse_ticker(TICKER)), world.tables)
