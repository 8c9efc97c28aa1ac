"""No statement takes effect twice, and the queries of earlier releases keep their values and types."""

from decimal import Decimal

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.errors import RetryableError, SettingsError
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.tables.store.bulk import BulkWriter
from relay_client.sql.views import Views
from tests.support.client_world import ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.research import made_up_market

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
        database.execute("CREATE MACRO careful(a, b) AS TRY(a * b)")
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
        "BEGIN; {copy}; INSERT INTO own.turnover SELECT sum(own.notional(price, amount)) FROM ticks; COMMIT",
        "{copy}; CREATE TABLE a AS FROM ticks; INSERT INTO own.turnover SELECT sum(own.notional(price, amount)) FROM a",
        "CREATE TABLE own.a AS FROM ticks; USE own; BEGIN; INSERT INTO trades SELECT 1 FROM a; "
        "INSERT INTO turnover SELECT sum(notional(price, amount)) FROM a; COMMIT",
        "{copy}; INSERT INTO own.turnover SELECT sum(own.careful(price, amount)) FROM ticks",
        "{copy}; CREATE TABLE a AS SELECT [price, amount] AS l FROM ticks; "
        "INSERT INTO own.turnover SELECT sum(TRY(l[1] * l[2])) FROM a",
        "{copy}; COPY ticks TO '{folder}/a.parquet'; "
        "INSERT INTO own.turnover SELECT sum(own.notional(price, amount)) FROM '{folder}/a.parquet'",
        "{copy}; PREPARE q AS INSERT INTO own.turnover SELECT sum(price * amount) FROM ticks; EXECUTE q",
    ],
)
def test_a_script_with_a_product_writes_once(client, own, script):
    copy = "INSERT INTO own.trades SELECT trade_number FROM ticks"
    client.sql(f"ATTACH '{own}' AS own; {script.format(copy=copy, folder=own.parent)}", **OWN)
    assert contents(own) == (len(TRADES), [TURNOVER])


@pytest.mark.parametrize(
    "insert",
    [
        "INSERT INTO own.trades VALUES (1)",
        "INSERT INTO own.trades SELECT 1 FROM (PIVOT (SELECT 'a' AS k) ON k)",
        "EXPLAIN ANALYSE INSERT INTO own.trades VALUES (1)",
    ],
)
def test_a_statement_that_fails_for_good_repeats_nothing_before_it(client, own, insert):
    with pytest.raises(SettingsError, match="Could not convert"):
        client.sql(f"ATTACH '{own}'; {insert}; SELECT ticker::INT FROM ticks", **OWN)
    assert contents(own) == (1, None)


@pytest.fixture
def losing_files(world, monkeypatch, tmp_path):
    """A client whose files vanish before the statement that names ``later``."""
    link = tmp_path / "replaced.parquet"
    [path] = {*BulkWriter(world.tables).view("ticks", "").snapshot().plain_files([(MARKET.ticker, ALWAYS)])}
    link.symlink_to(path)
    monkeypatch.setattr("relay.tables.read.series_snapshot.SeriesSnapshot.plain_files", lambda *_: [str(link)])
    monkeypatch.setattr(
        Views, "release_name", lambda _, name: link.unlink(missing_ok=True) if name == "later" else None
    )
    with world.client(reader_endpoint="off") as client:
        yield client


def test_a_script_whose_files_are_replaced_goes_on_where_it_was(losing_files, own):
    script = f"ATTACH '{own}'; INSERT INTO own.trades VALUES (1); CREATE TABLE later AS FROM ticks; FROM later"
    assert len(losing_files.sql(script, **OWN)) == len(TRADES)
    assert contents(own) == (1, None)


def test_so_does_a_transaction_which_has_left_nothing(losing_files, own):
    script = f"ATTACH '{own}'; USE own; BEGIN; INSERT INTO trades VALUES (1); CREATE TABLE later AS FROM memory.ticks"
    losing_files.sql(f"{script}; COMMIT", **OWN)
    assert contents(own) == (1, None)


def test_one_that_has_written_a_file_says_how_far_it_came(losing_files, own, tmp_path):
    copy = f"BEGIN; COPY own.trades TO '{tmp_path}/a.csv'; CREATE TABLE later AS FROM ticks; COMMIT"
    with pytest.raises(RetryableError, match="before 'BEGIN"):
        losing_files.sql(f"ATTACH '{own}'; INSERT INTO own.trades VALUES (1); {copy}", **OWN)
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
        "BEGIN; CREATE TABLE a AS SELECT price, amount * amount FROM ticks; COMMIT; FROM a",
    ],
)
def test_without_an_overflow_the_types_stay_wide(client, script):
    assert client.sql(script, **OWN).schema[0].type == WIDE


@pytest.mark.parametrize("columns", ["*", "price, amount * amount", "price, price::DOUBLE * amount"])
def test_a_copy_keeps_the_wide_types(client, tmp_path, columns):
    client.sql(f"COPY (SELECT {columns} FROM ticks) TO '{tmp_path}/a.parquet'", **OWN)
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


@pytest.mark.parametrize("table", ["a", "own.a"])
@pytest.mark.parametrize(
    "product",
    [
        "SELECT min(2 * price), max(trade_number * trade_number) FROM {table}",
        "SELECT sum(price * amount) FROM ticks",
        "SELECT sum(own.notional(price, amount)) FROM {table}",
        "SELECT sum(TRY(price * amount)) FROM {table}",
    ],
)
def test_a_product_makes_no_copy_round(client, own, table, product):
    insert = f"INSERT INTO {table} (price, amount) VALUES"
    script = (
        f"ATTACH '{own}'; CREATE TABLE {table} AS FROM ticks; {insert} (0.000000001234, 1); "
        f"{product.format(table=table)}; {insert} (0.000000000000000007, 1); "
        f"SELECT price FROM {table} ORDER BY price LIMIT 2"
    )
    assert client.sql(script, **OWN)[0].to_pylist() == [Decimal("7e-18"), Decimal("1.234e-9")]


def test_what_a_product_is_written_to_keeps_its_places(client):
    script = (
        "CREATE TABLE a AS SELECT price, amount, price AS v FROM ticks; UPDATE a SET v = price * amount * 0.000001; "
        "SELECT sum(v) * 1000000 FROM a"
    )
    assert client.sql(script, **OWN)[0][0].as_py() == TURNOVER


@pytest.mark.parametrize("source", ["ticks", "a"])
def test_a_copy_with_a_product_in_an_attached_macro_is_appended_once(client, own, tmp_path, source):
    rows = f"SELECT ticker, own.notional(price, amount) AS v FROM {source}"
    copy = f"COPY ({rows}) TO '{tmp_path}/rows' (FORMAT parquet, PARTITION_BY ticker, APPEND)"
    client.sql(f"ATTACH '{own}'; CREATE TABLE a AS FROM ticks; {copy}", **OWN)
    [path] = (tmp_path / "rows").rglob("*.parquet")
    assert sum(pq.ParquetFile(path).read()["v"].to_pylist()) == TURNOVER


def test_a_sequence_is_not_advanced_by_a_statement_that_overflows(client, own):
    with duckdb.connect(own) as database:
        database.execute("CREATE SEQUENCE s; CREATE TABLE t(id INT DEFAULT nextval('s'), v DECIMAL(38, 8))")
    inserts = "INSERT INTO t (v) VALUES (0); INSERT INTO t (v) SELECT price * amount FROM memory.ticks"
    script = f"ATTACH '{own}'; USE own; BEGIN; {inserts}; COMMIT; SELECT max(id) AS id, sum(v) AS v FROM t"
    assert client.sql(script, **OWN).to_pylist() == [{"id": len(TRADES) + 1, "v": TURNOVER}]


@pytest.mark.parametrize(
    "script",
    [
        "ALTER VIEW ticks RENAME TO a",
        "CREATE TABLE b AS FROM ticks; ALTER TABLE b RENAME TO a",
        "CREATE TABLE a AS FROM ticks; CREATE INDEX i ON a (price, amount)",
        "BEGIN; CREATE TABLE missing AS FROM ticks; CREATE TABLE a AS SELECT *, price * amount FROM missing; COMMIT",
    ],
)
def test_a_product_works_on_whatever_a_script_has_made(client, script):
    assert client.sql(f"{script}; SELECT sum(price * amount) FROM a", **OWN)[0][0].as_py() == TURNOVER


@pytest.mark.parametrize("query", ["FROM ticks", "SELECT 1"])
def test_a_table_of_ours_exists(client, query):
    script = f"CREATE TABLE IF NOT EXISTS ticks AS {query}; SELECT count(price) FROM ticks"
    assert client.sql(script, **OWN)[0][0].as_py() == len(TRADES)


COPY = "CREATE TABLE a AS SELECT price, amount FROM ticks"
FINE = "INSERT INTO a (price, amount) VALUES (0.000000001234, 0)"
PRODUCT = "SELECT sum(price * amount) FROM a"


@pytest.fixture(scope="module")
def local(world):
    with world.client(reader_endpoint="off") as opened:
        yield opened


@pytest.mark.parametrize(
    "script",
    [
        f"{COPY}; BEGIN; {FINE}; {PRODUCT}; COMMIT",
        f"BEGIN; {COPY}; {PRODUCT}; {FINE}; COMMIT",
        f"{COPY}; {FINE}; CREATE INDEX i ON a (price); {PRODUCT}",
        f"CREATE TABLE a AS SELECT price, amount, price * amount AS v FROM ticks; {FINE}",
        f"{COPY}; CREATE OR REPLACE TABLE a AS SELECT *, price * amount FROM a; {FINE}",
        f"{COPY}; BEGIN; {PRODUCT}; UPDATE a SET (price, amount) = (0.000000001234, 0); COMMIT",
        f"{COPY}; UPDATE a SET price = 0.000000001234 WHERE price * amount > 0",
        f"{COPY}; PREPARE p AS UPDATE a SET price = 0.000000001234 WHERE price * amount > 0; EXECUTE p",
        f"{COPY}; INSERT INTO a (price) SELECT 0.000000001234 FROM a WHERE price * amount > 0",
        f"{COPY}; MERGE INTO a USING (SELECT 1) ON price * amount > 0 "
        "WHEN MATCHED THEN UPDATE SET price = 0.000000001234",
        "CREATE TABLE a AS SELECT CASE WHEN price * amount > 0 THEN 0.000000001234 ELSE price END AS price FROM ticks",
    ],
)
def test_nothing_that_is_written_beside_a_product_is_rounded(local, script):
    lowest = local.sql(f"{script}; SELECT min(price) FROM a", **OWN)[0]
    assert lowest.to_pylist() == [Decimal("1.234e-9")]
    assert lowest.type == WIDE


def test_a_factor_that_its_product_replaces_keeps_all_places(local):
    script = f"{COPY}; UPDATE a SET amount = price * amount * 0.00001; SELECT sum(amount) * 100000 FROM a"
    assert local.sql(script, **OWN)[0][0].as_py() == TURNOVER


@pytest.mark.parametrize(
    ("statement", "advice"),
    [
        ("INSERT INTO a SELECT price, price * amount FROM a", "write to another column"),
        ("INSERT INTO a (SELECT price, price * amount FROM a)", "write to another column"),
        ("UPDATE a SET amount = TRY(price * amount)", "leave TRY out"),
    ],
)
def test_a_product_that_could_only_be_rounded_or_null_is_refused(local, statement, advice):
    with pytest.raises(SettingsError, match=advice):
        local.sql(f"{COPY}; {statement}", **OWN)


@pytest.mark.parametrize(
    "script",
    [
        "CREATE TABLE a (p, q) AS SELECT price, amount FROM ticks; SELECT TRY(p * q) FROM a",
        f"{COPY}; ALTER TABLE a RENAME TO b; SELECT TRY(price * amount) FROM b",
        f"{COPY}; ALTER TABLE a RENAME price TO p; SELECT TRY(p * amount) FROM a",
        f"{COPY}; CREATE INDEX i ON a (price); SELECT TRY(price * amount) FROM a",
        f"BEGIN; {COPY}; CREATE TABLE b AS SELECT TRY(price * amount) FROM a; COMMIT; FROM b",
        f"{COPY}; ALTER TABLE a ADD v DECIMAL(38, 18); UPDATE a SET v = TRY(price * amount); SELECT v FROM a",
        "SELECT TRY(price % 1000000 * amount) FROM ticks",
    ],
)
def test_try_hides_no_overflow_in_any_copy(local, script):
    assert sum(local.sql(script, **OWN)[0].to_pylist()) == TURNOVER


def test_a_product_leaves_an_index_and_a_declared_type_as_they_were(local):
    copy = "CREATE TABLE a AS SELECT trade_number, price, amount, (price * amount)::DECIMAL(38, 8) AS v FROM ticks"
    script = f"{copy}; CREATE UNIQUE INDEX i ON a (trade_number); {PRODUCT}"
    assert local.sql(f"{script}; SELECT v FROM a", **OWN)[0].type == pa.decimal128(38, 8)
    with pytest.raises(SettingsError, match="Duplicate key"):
        local.sql(f"{script}; INSERT INTO a FROM a", **OWN)


@pytest.mark.parametrize(("spare_mib", "limit"), [(800, "400.0 MiB"), (10, "256.0 MiB")])
def test_a_query_leaves_other_processes_their_memory_unless_it_sets_a_limit(world, monkeypatch, spare_mib, limit):
    monkeypatch.setattr("relay.observability.memory.spare_memory_bytes", lambda: spare_mib * 2**20)
    query = "SELECT current_setting('memory_limit')"
    with world.client(reader_endpoint="off") as client:
        assert client.sql(query)[0].to_pylist() == [limit]
        assert client.sql(f"SET memory_limit = '2GiB'; {query}")[0].to_pylist() == ["2.0 GiB"]
