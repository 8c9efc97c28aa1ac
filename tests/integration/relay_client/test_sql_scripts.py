"""No statement takes effect twice, and the queries of earlier releases keep their values and types."""

from decimal import Decimal

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.errors import RetryableError, SettingsError
from relay.protocol.kinds.registry import TICK
from relay.protocol.ranges import Range
from relay.tables.bulk import BulkWriter
from relay_client.sql.views import Views
from tests.support.client_world import ready_world
from tests.support.reader import running_reader
from tests.support.research import made_up_market

MARKET = made_up_market("BTC/USDT.BINANCE", 0, count=30)
TRADES = MARKET.stored_trades
TURNOVER = sum(trade["price"] * trade["amount"] for trade in TRADES)
OWN = {"tickers": MARKET.ticker}
WIDE = pa.decimal128(38, 18)
ALWAYS = Range(0, 2**62)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    fine = TRADES[0] | {"ticker": "FINE/USDT.BINANCE", "amount": Decimal("1e-18")}
    rows = pa.Table.from_pylist(
        [one | {"time": one["time_ns"] // 1_000} for one in (*TRADES, fine)], TICK.storage.columns
    )
    with ready_world(tmp_path_factory.mktemp("scripts")) as running, running_reader(running.tables) as running.reader:
        writer = BulkWriter(running.tables)
        view = writer.view(TICK.storage.table, MARKET.ticker)
        writer.commit(view, view.write(rows))
        yield running


@pytest.fixture(params=["in place", "streamed"])
def client(request, world):
    with world.client(reader_endpoint=world.reader if request.param == "streamed" else "off") as opened:
        yield opened


@pytest.fixture
def own(tmp_path):
    path = tmp_path / "own.duckdb"
    with duckdb.connect(path) as database:
        database.execute("CREATE TABLE trades(id BIGINT); CREATE TABLE turnover(value DECIMAL(38, 8))")
        database.execute("CREATE MACRO notional(a, b) AS a * b")
    return path


def contents(path):
    with duckdb.connect(path) as database:
        return database.execute("SELECT (SELECT count(*) FROM trades), (SELECT list(value) FROM turnover)").fetchone()


@pytest.mark.parametrize(
    "script",
    [
        "{copy}; INSERT INTO own.turnover SELECT sum(price * amount) FROM ticks",
        "BEGIN; {copy}; INSERT INTO own.turnover SELECT sum(price*amount) FROM ticks; COMMIT",
        "{copy}; INSERT INTO own.turnover SELECT sum(own.notional(price, amount)) FROM ticks",
        "{copy}; USE own; INSERT INTO turnover SELECT sum(notional(price, amount)) FROM memory.ticks",
        "CREATE TABLE a AS FROM ticks; {copy}; INSERT INTO own.turnover SELECT sum(price * 1 * amount) FROM a",
    ],
)
def test_a_script_with_a_product_writes_once(client, own, script):
    copy = "INSERT INTO own.trades SELECT trade_number FROM ticks"
    client.sql(f"ATTACH '{own}' AS own; {script.format(copy=copy)}", **OWN)
    assert contents(own) == (len(TRADES), [TURNOVER])


def test_a_statement_that_fails_for_good_repeats_nothing_before_it(client, own):
    with pytest.raises(SettingsError, match="Could not convert"):
        client.sql(f"ATTACH '{own}'; INSERT INTO own.trades VALUES (1); SELECT ticker::INT FROM ticks", **OWN)
    assert contents(own) == (1, None)


@pytest.fixture
def losing_files(world, monkeypatch, tmp_path):
    """A client whose files vanish before the statement that names ``later``."""
    link = tmp_path / "replaced.parquet"
    [path] = {*BulkWriter(world.tables).view("ticks", "").snapshot().plain_files([(MARKET.ticker, ALWAYS)])}
    link.symlink_to(path)
    monkeypatch.setattr("relay.tables.series_snapshot.SeriesSnapshot.plain_files", lambda *_: [str(link)])
    monkeypatch.setattr(Views, "give_up", lambda _, name: link.unlink() if name == "later" else None)
    with world.client(reader_endpoint="off") as client:
        yield client


def test_a_script_whose_files_are_replaced_goes_on_where_it_was(losing_files, own):
    script = f"ATTACH '{own}'; INSERT INTO own.trades VALUES (1); CREATE TABLE later AS FROM ticks; FROM later"
    assert len(losing_files.sql(script, **OWN)) == len(TRADES)
    assert contents(own) == (1, None)


def test_within_a_transaction_it_says_how_far_it_came(losing_files, own):
    script = f"ATTACH '{own}'; INSERT INTO own.trades VALUES (1); BEGIN; CREATE TABLE later AS FROM ticks; COMMIT"
    with pytest.raises(RetryableError, match="before 'CREATE TABLE later"):
        losing_files.sql(script, **OWN)
    assert contents(own) == (1, None)


@pytest.mark.parametrize(
    "query",
    [
        "SELECT sum(TRY(price * amount)) FROM ticks",
        'SELECT sum(try /* é */ ("price"*"amount")) FROM ticks',
        "SELECT sum(TRY(multiply(price, amount))) FROM ticks",
        "FROM query('SELECT sum(TRY(price * amount)) FROM ticks')",
        "CREATE MACRO f(a, b) AS a * b; SELECT sum(TRY(f(price, amount))) FROM ticks",
        "SELECT sum(TRY_CAST(price * amount AS DECIMAL(38, 8))) FROM ticks",
        "SET VARIABLE v = (SELECT sum(price * amount) FROM ticks); SELECT getvariable('v')",
        "PIVOT (SELECT 'a' AS k, price, amount FROM ticks) ON k USING sum(price * amount)",
    ],
)
def test_a_product_is_never_null_because_of_the_scale(client, query):
    assert client.sql(query, **OWN)[0][0].as_py() == TURNOVER


def test_another_tickers_decimals_do_not_make_a_product_overflow(client):
    assert (
        client.sql("SELECT sum(price * amount) FROM ticks WHERE ticker = ?", [MARKET.ticker])[0][0].as_py() == TURNOVER
    )


@pytest.mark.parametrize(
    "script",
    [
        "SELECT price FROM ticks WHERE amount * amount < 10",
        "SET threads = 1; SELECT price FROM ticks WHERE amount * amount < 10",
        "SELECT TRY(price) FROM ticks",
        "CREATE TABLE a AS SELECT t.*, '2 * 3' FROM ticks t /* a * b */; SELECT max(price * 2), count(*) FROM a",
    ],
)
def test_without_an_overflow_the_types_stay_wide(client, script):
    assert client.sql(script, **OWN).schema[0].type == WIDE


def test_a_copy_keeps_the_wide_types(client, tmp_path):
    client.sql(f"COPY (SELECT * FROM ticks) TO '{tmp_path}/a.parquet'", **OWN)
    assert pq.read_schema(tmp_path / "a.parquet").field("price").type == WIDE


@pytest.mark.parametrize(
    "script",
    [
        "CREATE TABLE missing AS SELECT 7 AS n",
        'DROP TABLE IF EXISTS missing; CREATE TABLE IF NOT EXISTS main."Missing" AS SELECT 7 AS n',
        "CREATE TEMP TABLE missing AS SELECT 7 AS n",
        "CREATE VIEW missing AS SELECT 7 + count(*) * 0 AS n FROM market.missing",
        "CREATE TABLE a AS SELECT 7 AS n; ALTER TABLE a RENAME TO missing",
    ],
)
def test_a_table_of_the_users_may_be_named_missing(client, script):
    assert client.sql(f"{script}; FROM missing", **OWN).to_pylist() == [{"n": 7}]


def test_a_timeout_ends_a_query_and_the_rest_of_its_script(client, own):
    endless = "CREATE TABLE a AS SELECT sum(hash(range)) FROM range(1000000000000000)"
    with pytest.raises(RetryableError, match="was stopped") as raised:
        client.sql(f"ATTACH '{own}'; {endless}; INSERT INTO own.trades VALUES (1)", timeout=0.3)
    assert raised.value.code == "TIMEOUT"
    assert contents(own) == (0, None)


def test_parameters_belong_to_the_last_statement_and_an_empty_script_gives_nothing(client):
    assert client.sql("CREATE TABLE a AS SELECT 1 AS n; SELECT n + ? FROM a", [2])[0][0].as_py() == 3
    assert client.sql("-- nothing").num_columns == 0


def test_a_query_before_the_last_statement_runs_to_its_end(client, own):
    assert client.sql("DESCRIBE ticks; FROM ticks; SELECT 2 AS two", **OWN).to_pylist() == [{"two": 2}]
    guard = "SELECT CASE WHEN range = 999999 THEN error('guard') END FROM range(1000000)"
    with pytest.raises(SettingsError, match="guard"):
        client.sql(f"ATTACH '{own}' AS own; {guard}; INSERT INTO own.trades VALUES (1)", **OWN)
    assert contents(own)[0] == 0


def test_a_multiple_of_a_price_does_not_round_the_users_table(client):
    script = (
        "CREATE TABLE a AS SELECT price FROM ticks; INSERT INTO a VALUES (0.000000001234); SELECT min(2*price) FROM a"
    )
    assert client.sql(script, **OWN)[0].to_pylist() == [Decimal("0.000000002468")]
