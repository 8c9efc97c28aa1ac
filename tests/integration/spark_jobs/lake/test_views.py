"""The views and calls of a user's Spark session against the SDK, on made-up markets with holes, repeats and ends."""

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.protocol.v1.market_pb2 import Market
from relay.tables.offsets import SourceOffsets
from relay.tables.writer import open_writable_tables
from relay_client.sql.views import TABLES
from spark_jobs.lake import open_lake
from tests.integration.relay.tables.test_symbol_changes import Job
from tests.integration.relay_client.stored import test_market_lives as lives
from tests.support.client_world import bar_rows, coverage_rows, minutes, ready_world
from tests.support.stored import assets
from tests.support.stored.own_spark import assert_same_rows, book_stored_twice, lake_on, write_config
from tests.support.stored.research import made_up_market, store, store_books

pytestmark = [pytest.mark.spark, pytest.mark.timeout(600)]
DATED, UNDATED, LATER = (f"M{number}/USDT.BINANCE" for number in range(3))
ROW = "ticker", "number"
RANGE = "ticker", "kind", "period_seconds", "start_ns"


def store_withdrawn_bars(tables):
    """Store ten provisional bars, of which the exchange's final answer for the first five minutes had none."""
    bars = bar_rows(minutes(0, 10))
    at = bars.schema.get_field_index("is_provisional")
    writer = open_writable_tables(tables)
    reached = SourceOffsets("history", "other", "bars", {0: 1})
    writer.merge_bars(bars.set_column(at, bars.schema.field(at), pa.repeat(True, 10)), reached=reached, batch_id=0)
    writer.append("coverage", coverage_rows([minutes(0, 5)]), reached=reached, batch_id=0)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("views")
    with ready_world(folder) as world:
        job = Job(world.tables)
        ended = lives.PUT_OFF, lives.HOLED
        job.list_markets("", lives.at(20), *ended, status=Market.DELISTED, delisted_at=lives.at(9.5))
        job.process()
        lives.store(folder, world.tables, lives.PUT_OFF, range(40))
        lives.store(folder, world.tables, lives.HOLED, range(10), range(10))
        lives.store(tmp_path_factory.mktemp("later"), world.tables, lives.HOLED, [], range(48, 96))
        store(world.tables, [made_up_market(DATED, 0), made_up_market(UNDATED, 1, has_quote_times=False)])
        store_books(world.tables, [book_stored_twice(DATED)])
        store_withdrawn_bars(world.tables)
        world.config = write_config(folder, world.tables)
        yield world


@pytest.fixture(scope="module")
def client(world):
    with world.client() as opened:
        yield opened


@pytest.fixture(scope="module")
def lake(spark, world):
    opened = lake_on(spark, world.config)
    opened.create_views(markouts=["1s", "-100ms"])
    return opened


def test_every_table_of_sql_is_a_view_with_its_columns(lake):
    expected = {name: columns.names for name, columns in TABLES.items()}
    expected["quoted_ticks"][-1:-1] = ["mid_1s", "mid_-100ms"]
    assert {name: lake.spark.table(name).columns for name in TABLES} == expected


@pytest.mark.parametrize(
    ("query", "key"),
    [
        ("SELECT * FROM books", ROW),
        ("SELECT * FROM funding", ROW),
        ("SELECT * FROM ohlc", ("ticker", "period_seconds", "start")),
        ("SELECT * FROM missing", RANGE),
        ("SELECT * FROM grades", RANGE),
        # The condition leaves out the quotes that end the validity of others.
        ("SELECT * FROM quotes WHERE number % 3 = 0", ROW),
        # The SDK adds the markouts that a query names anywhere.
        ("SELECT * FROM quoted_ticks -- mid_1s mid_-100ms", ("ticker", "time_ns", "trade_number")),
    ],
)
def test_a_query_gives_the_rows_of_the_sdk(lake, client, query, key):
    assert_same_rows(lake.spark.sql(query), client.sql(query), *key)


def test_the_tables_hold_rows_that_the_views_leave_out(lake, client):
    for name in ("books", "funding", "ohlc"):
        assert lake.spark.table(f"lake.market.{name}").count() > len(client.sql(f"SELECT ticker FROM {name}"))


def test_a_query_of_stored_columns_runs_no_python_and_iceberg_gets_its_condition(lake, capsys):
    lake.spark.sql(f"SELECT bid_price FROM quotes WHERE ticker = '{DATED}'").explain()
    assert "Python" not in capsys.readouterr().out
    lake.spark.sql(f"SELECT number FROM books WHERE ticker = '{DATED}'").explain("formatted")
    assert f"ticker = '{DATED}'" in capsys.readouterr().out


def test_narrowed_views_are_those_of_the_same_options_and_follow_the_tables(spark, world, client):
    lake = lake_on(spark, world.config, exact=False)
    scope = {"start": "2023-11-14T23:59:45.0000005Z", "end": "2023-11-15T00:20:00Z"}
    lake.create_views(["m0/usdt.binance", "M2*"], **scope)
    before = lake.spark.table("ticks").count()
    store(world.tables, [made_up_market(LATER, 2)])
    for query, key in (("SELECT ticker, time_ns FROM ticks", ("ticker", "time_ns")), ("FROM missing", RANGE)):
        expected = client.sql(query, tickers=[DATED, LATER], **scope)
        assert LATER in expected["ticker"].to_pylist()
        assert_same_rows(lake.spark.sql(query), expected, *key)
    assert 0 < before < lake.spark.table("ticks").count()
    assert not [
        name for name in TABLES if "decimal" in lake.spark.table(name).schema.simpleString().replace("_dec", "")
    ]


def test_a_call_without_rows_gives_an_empty_frame_with_its_columns(lake):
    assert lake.book_samples("NONE*", depth=1).select("`bids[0].price`").collect() == []


def test_the_comparison_of_an_asset_is_that_of_the_sdk(spark, tmp_path):
    with ready_world(tmp_path) as world, world.client() as client:
        assets.store_venues(world.tables, [assets.SPOT, assets.THOUSAND, assets.INTERRUPTED, assets.NAMESAKE])
        lake = lake_on(spark, write_config(tmp_path, world.tables))
        with pytest.warns(UserWarning, match="is left out"):
            found = lake.across("pepe", depth_bps=10, **assets.HOUR)
        with pytest.warns(UserWarning, match="is left out"):
            expected = client.across("PEPE", depth_bps=10, **assets.HOUR).to_arrow()
        assert_same_rows(found, expected, "ticker", "time_ns")
        with pytest.warns(UserWarning, match="is left out"):
            totals = client.sql("FROM asset_totals")
        assert_same_rows(lake.spark.table("asset_totals"), totals, "time_ns", "value", "unit")


def test_an_asset_and_a_span_select_the_same_rows_as_tickers_and_times(lake):
    whole = lake.trade_bars(DATED, by="count", size=10).count()
    of_asset = lake.trade_bars(DATED.partition("/")[0].lower(), by="count", size=10, last="9999d")
    assert of_asset.where(of_asset.ticker == DATED).count() == whole > 0
    assert lake.trade_bars(DATED, by="count", size=10, last="1h").count() == 0


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        (lambda lake: lake.quoted_trades("TYPO/USDT.BINANCE"), "stored or listed, got TYPO"),
        (lambda lake: lake.quoted_trades([]), "got none"),
        (lambda lake: lake.quoted_trades(DATED, mid_of=UNDATED), "expected markouts"),
        (lambda lake: lake.quoted_trades(DATED, start="2024-02-01", end="2024-01-01"), "start before end"),
        (lambda lake: lake.create_views("x' OR 1=1"), "ticker"),
        (lambda lake: lake.bars(DATED, period="soon"), "period"),
        (lambda lake: lake.trade_bars(DATED, by="time", size=1), "by: expected"),
        (lambda lake: lake.book_samples(DATED, depth=0), "depth: expected"),
        (lambda lake: lake.create_views("ETH/USTD.BINANCE"), "expected tickers that are stored or listed"),
    ],
)
def test_wrong_arguments_are_refused_with_the_reason(lake, call, reason):
    with pytest.raises(SettingsError, match=reason):
        call(lake)


def test_a_session_on_other_tables_and_a_folder_without_tables_are_refused(spark, world, tmp_path):
    with pytest.raises(SettingsError, match="other tables in the catalog lake"):
        open_lake(config=world.config, spark=spark[0])
    with pytest.raises(SettingsError, match="expected the data folder in which `relay up` has run"):
        open_lake(tmp_path)
