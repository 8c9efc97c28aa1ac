"""Walks every call, command and route: each takes the same names of markets and forms of time.

A new one fails here until it is either tried below, or listed as concerning a single market.
"""

import gc
import inspect
import io
import json
import pickle
import time
from datetime import timedelta
from decimal import Decimal
from unittest.mock import MagicMock

import click
import duckdb
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import relay_client
from relay.cli.main import root
from relay.errors import PeerError, SettingsError
from relay.model.periods import DAY_NS, HOUR_NS, MINUTE_NS
from relay.model.time_arguments import parse_time_ns
from relay.model.times import format_ns
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.request_pb2 import SymbolReply
from relay_client import AsyncClient, Client
from relay_client.checks.api import DataChecks
from relay_client.recordings.api import Recordings
from relay_client.sql.result import SqlResult
from relay_client.web.app import create_app
from relay_client.web.settings import WebSettings
from spark_jobs.batch import command as batch
from spark_jobs.batch.arguments import expand_tickers
from spark_jobs.lake import Lake
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.stored.asset_rows import T0, AssetTables, perpetual, quotes, span, steps, tickers, trades
from tests.support.web import web_server

ADA = [perpetual("ADA", "BINANCE"), perpetual("ADA", "BYBIT")]
SPOT = "ADA/USDT.BINANCE"
"""Listed, but not stored."""
OTHER = perpetual("ADAX", "BINANCE")
FORMS = {"asset": ["ada"], "pattern": ["ADA/*:*"], "list": ADA, "mixed": [ADA[0], "ADA/*:*.BYBIT"]}
HOUR = span(0, HOUR_NS)
TIMES = {"start": format_ns(int(T0)), "end": format_ns(int(T0) + HOUR_NS)}
RANGE = ("--start", TIMES["start"], "--end", TIMES["end"])
NAMES = {"ticker", "tickers", "topic", "topics", "patterns"}

STORED = HOUR | {"fetch": False}
CALLS = {
    **dict.fromkeys(("ticks", "quotes", "derivative_tickers", "completeness"), HOUR),
    "history": STORED | {"period": "1m"},
    "funding": STORED,
    "records": HOUR | {"kind": "quote"},
    "quote_samples": HOUR | {"every": "10m"},
    "trade_bars": HOUR | {"by": "count", "size": 10},
    "filled_gaps": {},
    "tickers": {"kind": "tick"},
    "inventory": {},
}
CALLS_WITHOUT_ROWS = {
    **dict.fromkeys(("liquidations", "book_updates"), HOUR),
    **dict.fromkeys(("open_interest", "mark_candles", "index_candles"), STORED),
    **dict.fromkeys(("book_samples", "book_batches"), HOUR | {"every": "10m"}),
}
COMMANDS = {
    "data list": (),
    "history": (*RANGE, "--no-fetch"),
    "ticks": (*RANGE, "--no-fetch"),
    "report": ("--day", TIMES["start"][:10]),
    "verify": RANGE,
}
ROUTES = {
    **dict.fromkeys(("ticks", "quotes"), TIMES),
    "records": TIMES | {"kind": "funding"},
    "history": TIMES | {"fetch": "false"},
}
ROUTES_WITHOUT_ROWS = ("book-samples", "book-updates")


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("names")
    with ready_world(folder) as running:
        store(AssetTables(running.tables, folder), [*ADA, OTHER])
        running.manager.symbols = symbols
        yield running


@pytest.fixture(scope="module")
def client(world):
    with world.client() as opened:
        yield opened


@pytest.fixture(scope="module")
def http(world, tmp_path_factory):
    with web_server(world.ports, tmp_path_factory.mktemp("web")) as opened:
        yield opened


def store(tables, markets):
    times = steps(0, HOUR_NS, MINUTE_NS)
    tables.store(*(rows(ticker, times, 0.5) for ticker in markets for rows in (trades, quotes, tickers)))
    for ticker in markets:
        tables.load_funding(ticker, steps(0, 8 * HOUR_NS, 8 * HOUR_NS), 0.0001)
        tables.load_bars(ticker, times, 0.5)


def symbols(query):
    names = [one for one in (*ADA, SPOT, OTHER) if query.text in one and query.ticker in ("", one)]
    markets = [
        Market(market_id=one, exchange_id=one.rpartition(".")[2]) for one in names if one.endswith(query.exchange)
    ]
    return SymbolReply(status=SymbolReply.OK, markets=markets)


def calls():
    for owner, prefix in ((Client, ""), (Recordings, "recordings."), (DataChecks, "checks.")):
        for name, method in inspect.getmembers(owner, inspect.isfunction):
            if not name.startswith("_"):
                yield prefix + name, set(inspect.signature(method).parameters)


def commands(command=root, path=()):
    if not isinstance(command, click.Group):
        yield " ".join(path), command.params
        return
    context = click.Context(command)
    for name in command.list_commands(context):
        yield from commands(command.get_command(context, name), (*path, name))


def routes():
    api = create_app(MagicMock(), WebSettings()).openapi()
    for path, methods in api["paths"].items():
        for method, operation in methods.items():
            names = {one["name"] for one in operation.get("parameters", ())}
            body = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
            names.update(
                api["components"]["schemas"].get(body.get("$ref", "").rpartition("/")[2], {}).get("properties", ())
            )
            yield method, path.removeprefix("/api/"), names


def test_every_call_that_names_markets_is_tried():
    single = {"amount_unit", "book", "symbol_history", "symbols", "submit", "batches", "checks.disagreements"}
    below = {"sql", "subscribe", "books", "replay", "fetch_records", "fetch_ticks", "checks.verify", "checks.verdicts"}
    with_recordings = {"recordings.add", "recordings.remove", "recordings.list"}
    named = {name for name, parameters in calls() if parameters & NAMES}
    assert named == {*single, *below, *with_recordings, *CALLS, *CALLS_WITHOUT_ROWS}


def test_every_command_that_names_markets_takes_several():
    single = {"book", "symbols", "import", "up", "simulation", "keys add", "keys allow", "data set-asset"}
    for name, parameters in commands():
        for one in parameters:
            if one.name in ("ticker", "tickers") and name not in single:
                assert one.nargs == -1 or one.multiple, name


def test_every_route_that_names_markets_is_tried():
    single = {"book", "depth-map", "moment", "spans", "repaired", "fetch", "code", "book-code", "triggers", "firings"}
    below = {"inventory", "verdicts", "stream", "fetch-ticks", "fetch-records"}
    named = {path for _, path, parameters in routes() if parameters & NAMES}
    assert named - single == {*below, *ROUTES, *ROUTES_WITHOUT_ROWS}


def test_every_range_takes_last():
    ranges = [*calls(), *((path, names) for _, path, names in routes())]
    ranges += [(name, {one.name for one in parameters}) for name, parameters in commands()]
    methods = inspect.getmembers(Lake, inspect.isfunction)
    ranges += [(name, set(inspect.signature(method).parameters)) for name, method in methods]
    assert [name for name, names in ranges if {"start", "end"} <= names and "last" not in names] == []


def test_the_async_client_has_the_same_parameters():
    for name, parameters in calls():
        if hasattr(AsyncClient, name):
            assert set(inspect.signature(getattr(AsyncClient, name)).parameters) == parameters, name


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("name", CALLS)
def test_a_call_takes_every_form(client, name, form):
    names = FORMS[form]
    found = getattr(client, name)(names if names[1:] else names[0], **CALLS[name])
    assert sorted({getattr(one, "ticker", one) for one in found}) == ADA


@pytest.mark.parametrize("name", CALLS_WITHOUT_ROWS)
def test_a_call_says_that_an_asset_has_no_such_rows(client, name):
    with pytest.raises(PeerError, match="expected ADA to match a ticker, found no stored"):
        getattr(client, name)("ADA", **CALLS_WITHOUT_ROWS[name])


@pytest.mark.parametrize("form", FORMS)
def test_sql_verification_and_replay_take_every_form(client, form):
    names = FORMS[form]
    assert client.sql("SELECT DISTINCT ticker FROM ticks ORDER BY 1", tickers=names)["ticker"].to_pylist() == ADA
    assert sorted({day.ticker for day in client.checks.verify(names, **HOUR)}) == ADA
    assert not client.checks.verdicts(names)
    with client.replay(names, **HOUR) as player:
        assert sorted({one.ticker for one in player if isinstance(one, relay_client.Tick)}) == ADA


def test_a_live_asset_is_its_listed_markets_that_have_the_kind(client):
    assert client.tickers("ADA") == sorted([*ADA, SPOT])
    with client.subscribe("ADA|derivative") as subscription:
        assert sorted(map(str, subscription.topics)) == [f"{ticker}|derivative" for ticker in ADA]
    with client.books("ADA") as subscription:
        assert len(subscription.topics) == 3


def test_a_fetch_of_an_asset_takes_the_markets_that_have_the_kind(world, client, http):
    assert list(client.fetch_records("ADA", kind="funding", **HOUR)) == ADA
    assert list(client.fetch_ticks(ADA, **HOUR)) == ADA
    done = relay(world, "data", "fetch", "ADA", "--kind", "funding", *RANGE, "--json")
    assert [json.loads(line)["ticker"] for line in done.stdout.splitlines()] == ADA
    assert http.post("/api/fetch-records", json=TIMES | {"ticker": "ADA", "kind": "funding"}).json()["warning"] == ""
    assert http.post("/api/fetch-ticks", json=TIMES | {"ticker": ADA}).json()["warning"] == ""


@pytest.mark.parametrize("read", ["ticks", "history", "funding"])
def test_a_name_that_is_no_asset_gets_the_form_of_a_ticker(client, read):
    with pytest.raises(SettingsError, match=r"BTC/USDT\.BINANCE.*relay symbols ADAUSDT"):
        getattr(client, read)("ADAUSDT", **HOUR)


@pytest.mark.parametrize("form", ["asset", "mixed"])
@pytest.mark.parametrize("name", COMMANDS)
def test_a_command_takes_every_form(world, name, form):
    done = relay(world, *name.split(), *FORMS[form], *COMMANDS[name])
    assert [ticker for ticker in (*ADA, OTHER) if ticker in done.stdout] == ADA, done.stderr


def test_an_export_takes_an_asset(world, tmp_path):
    relay(world, "export", "ADA", *RANGE, "--kind", "trades", "--output", str(tmp_path / "rows.parquet"))
    assert sorted(set(pq.read_table(tmp_path / "rows.parquet")["ticker"].to_pylist())) == ADA


@pytest.mark.parametrize("form", FORMS)
def test_a_batch_job_takes_every_form(world, form):
    assert list(expand_tickers(world.tables, FORMS[form], keeps_patterns=False)) == ADA


@pytest.mark.parametrize("form", ["asset", "mixed"])
@pytest.mark.parametrize("name", ROUTES)
def test_a_route_takes_every_form(http, name, form):
    answer = http.get(f"/api/{name}", params=ROUTES[name] | {"ticker": FORMS[form]}).json()
    assert sorted({row["ticker"] for row in answer["rows"]}) == list(answer["tickers"]) == ADA


def test_the_other_routes_take_an_asset(http):
    assert (
        sorted({one["ticker"] for one in http.get("/api/inventory?tickers=ADA&tickers=ADA/*").json()["series"]}) == ADA
    )
    assert sorted({one["ticker"] for one in http.get("/api/inventory?ticker=ADA").json()["series"]}) == ADA
    assert http.get("/api/verdicts?tickers=ADA&last=30d").json()["days"] == []
    assert http.get("/api/verdicts?ticker=ADA&last=30d").json()["days"] == []
    for name in ROUTES_WITHOUT_ROWS:
        assert "found no stored" in http.get(f"/api/{name}", params=TIMES | {"ticker": "ADA"}).text


def test_every_table_route_answers_for_a_part_of_its_file(http):
    asked = {
        **{name: parameters | {"ticker": "ADA"} for name, parameters in ROUTES.items()},
        **{name: TIMES | {"ticker": ADA[0], "end": format_ns(int(T0) + MINUTE_NS)} for name in ROUTES_WITHOUT_ROWS},
        "across": TIMES | {"asset": "ADA"},
        "symbols": {},
    }
    for method, path, names in routes():
        if method == "get" and "format" in names:
            head = http.head(f"/api/{path}", params=asked.get(path, {}) | {"format": "parquet"})
            assert head.status_code == 200 if path in asked else head.status_code != 405, path
            assert head.status_code != 200 or head.headers["accept-ranges"] == "bytes", path
    url = http.base_url.join("/api/across").copy_with(params=asked["across"] | {"format": "parquet"})
    assert sorted(set(pl.read_parquet(str(url))["ticker"])) == ADA


@pytest.mark.parametrize("ago", ["30d", " 30D", "720h", timedelta(days=30)])
def test_a_span_in_place_of_a_time_means_that_long_ago(ago):
    assert parse_time_ns(ago, now_ns=int(T0)) == T0 - 30 * DAY_NS


def test_spans_limit_sql_and_the_inventory(world, client):
    days = (time.time_ns() - T0) // DAY_NS + 2
    count = "SELECT count(*) AS n FROM ticks"
    assert client.sql(count, tickers=ADA[0], last="10m", end=TIMES["end"])["n"].to_pylist() == [10]
    assert client.sql(count, tickers=ADA[0], start=f"{days}d")["n"].to_pylist() == [61]
    assert json.loads(relay(world, "sql", count, "--last", "1d", "--json").stdout) == [{"n": 0}]
    assert "either --start or --last" in relay(world, "sql", count, "--last", "1d", "--start", "2d").stderr
    assert relay(world, "data", "list", "ADA", "--since", "1d").stdout == "nothing stored matches\n"
    options = batch.BatchOptions(last="10m", end=TIMES["end"])
    assert batch._parse_time_selection(options)[2].start_ns == T0 + 50 * MINUTE_NS


def test_every_table_result_has_the_same_conversions():
    conversions = {"to_arrow", "to_df", "to_pandas", "to_polars", "to_duckdb", "to_parquet"}
    results = [SqlResult, *(getattr(relay_client, name) for name in relay_client.__all__)]
    assert [one for one in results if hasattr(one, "to_df") and not conversions <= set(dir(one))] == []


def test_the_result_of_sql_converts_like_the_others_and_is_still_an_arrow_table(client, tmp_path):
    rows = client.sql("SELECT 'a' AS name, 0.1::DECIMAL(38, 18) AS price, sum(3::BIGINT) AS total")
    gc.collect()
    plain = rows.to_arrow()
    assert rows.to_df().to_dict("records") == [{"name": "a", "price": 0.1, "total": 3}]
    assert rows.to_polars()["price"][0] == rows.to_duckdb().fetchall()[0][1] == Decimal("0.1")
    rows.to_parquet(tmp_path / "rows.parquet")
    assert pq.read_table(tmp_path / "rows.parquet")["price"] == plain["price"]
    assert (isinstance(rows, pa.Table), type(plain)) == (True, pa.Table)
    assert plain.equals(rows)
    assert pickle.loads(pickle.dumps(rows)) == plain
    assert len(pa.concat_tables([rows, rows])) == 2
    assert rows.to_pandas().equals(plain.to_pandas())
    assert duckdb.sql("SELECT name FROM rows").fetchall() == [("a",)]
    pq.write_table(rows, io.BytesIO())


def test_a_result_of_sql_frees_its_rows():
    gc.collect()
    before = pa.total_allocated_bytes()
    rows = SqlResult.of(pa.table({"n": pa.repeat(1, 10**6)}))
    assert pa.total_allocated_bytes() > before + 7 * 10**6
    del rows
    assert pa.total_allocated_bytes() < before + 10**6


def test_a_deletion_shows_what_each_name_stands_for_before_it_acts(tmp_path):
    with ready_world(tmp_path) as own, own.client() as client:
        times = steps(0, HOUR_NS, MINUTE_NS)
        AssetTables(own.tables, tmp_path).store(*(trades(ticker, times, 0.5) for ticker in (*ADA, OTHER)))
        config = tmp_path / "job.toml"
        settings = {"catalog_uri": own.tables.catalog_uri, "warehouse": own.tables.warehouse}
        settings["checkpoint_folder"] = str(tmp_path / "state")
        config.write_text("[job]\n" + "".join(f'{key} = "{value}"\n' for key, value in settings.items()))

        def delete(*arguments):
            return relay(own, "data", "delete", *arguments, "--config", str(config))

        for names in FORMS.values():
            shown = delete(*names, "--dry-run").stdout
            assert [ticker for ticker in (*ADA, OTHER) if f"{ticker} tick: 61 rows" in shown] == ADA
        assert "nothing was deleted" in delete("ADA", "NONE/*", "--yes").stderr
        assert len(client.inventory()) == 3
        done = delete("ADA", "--last", "10m", "--end", TIMES["end"], "--yes")
        assert done.stdout.startswith(f"ADA stands for 2 stored markets: {', '.join(ADA)}\n")
        assert {one.ticker: one.rows for one in client.inventory()} == {ADA[0]: 51, ADA[1]: 51, OTHER: 61}
