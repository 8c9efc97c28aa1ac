"""The manual's recipes for DuckDB, Polars and ClickHouse give the SDK's answers, and its warnings are true."""

import os
import random
import re
import shlex
import shutil
import subprocess
import sys
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from sqlalchemy import make_url

from relay.model.kinds.registry import BOOK, TICK
from relay.tables.catalog import open_catalog, open_table
from relay.tables.store.bulk import BulkWriter
from tests.conformance.test_book_limits import OVERLAPS
from tests.conformance.test_missing import BOOKS, at
from tests.support.client_world import ready_world
from tests.support.commands import run_command
from tests.support.manual import ROOT
from tests.support.other_programs import installed
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.feed_rows import feed_rows
from tests.support.stored.lake import lake_in, ticks

BTC = "BTC/USDT.BINANCE"
PEPE = "PEPE/USDT.BINANCE"
ENGINES = ["DuckDB", "Polars", pytest.param("ClickHouse", marks=[pytest.mark.release, pytest.mark.timeout(900)])]
RESULTS = ("vwap", "missing", "books")
AS_ARROW = {"DuckDB": "{}.to_arrow_table()", "Polars": "{}.collect().to_arrow()", "ClickHouse": "{}"}
BOOK_ORDER = [("ticker", "ascending"), ("number", "ascending")]
WRITING = f"""
import sys
from pathlib import Path
sys.path.append({str(ROOT)!r})
from relay.tables.writer import open_writable_tables
from tests.support.stored.lake import add_ticks, lake_in
from tests.support.stored.stored_files import compact_all

tables = lake_in(Path(".data/lake").resolve())
opened = set(files("ticks"))
metadata = Path(catalog.load_table("market.ticks").metadata_location.removeprefix("file://"))
writer = open_writable_tables(tables)
for number in range(100, 106):
    assert metadata.exists()
    add_ticks(writer, range(number, number + 1))
assert not metadata.exists()
compact_all(tables)
assert opened - set(files("ticks"))
"""
"""Commits trades until the metadata file that was opened is gone, and then compacts the opened files."""
each_engine = pytest.mark.parametrize("engine", ENGINES)


def block(heading):
    """Return the code under a heading of the page."""
    section = (ROOT / "docs/engines.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    [code] = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)
    return code


def recipe(engine, opening=None):
    return "\n".join([opening or block("List the files"), block("Leave out repeated book rows"), block(engine)])


def run(engine, folder, code):
    """Run a program in a process of its own, and return what it prints."""
    environment = os.environ | {"POLARS_ICEBERG_PLANNER": "pyiceberg"}
    if engine == "ClickHouse":
        # The program keeps this environment's PyIceberg, and finds only chDB in the other.
        [packages] = installed("chdb-core==26.12.0").parents[1].glob("lib/*/site-packages")
        code = f"import sys\nsys.path.append({str(packages)!r})\n{code}"
    command = [sys.executable, "-c", code]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def answers(engine, folder, code):
    """Return the three results of a recipe."""
    saving = [f"pq.write_table({AS_ARROW[engine].format(name)}, '{name}.answer')" for name in RESULTS]
    run(engine, folder, "\n".join([code, "import pyarrow.parquet as pq", *saving]))
    return {name: pq.read_table(folder / f"{name}.answer") for name in RESULTS}


def trades(ticker, numbers):
    step, amount = (Decimal("0.01"), Decimal("0.731")) if ticker == BTC else (Decimal("1e-8"), Decimal(123_456_789))
    first = 5_908_387 if ticker == BTC else 149
    rows = ticks(numbers, ticker=ticker).to_pylist()
    for row in rows:
        row["price"] = (first + row["trade_number"] % 3 - 1) * step
        row["amount"] = amount * (row["trade_number"] % 7 + 1)
        row["quote_amount"] = row["price"] * row["amount"]
    return pa.Table.from_pylist(rows, TICK.storage.columns)


def tangled_book(ticker, chance):
    """Runs that share instants, lie inside each other, or are quiet for a while."""
    runs = []
    for index in range(chance.randint(2, 5)):
        steps = [chance.randrange(8), *chance.choices([0, 0, 1, 2, 5, 6], k=chance.randrange(8))]
        times = [at(sum(steps[: count + 1])) for count in range(len(steps))]
        for row in feed_rows("book", [ticker], times, 1_000 * (index + 1)).to_pylist():
            row["kind"] = chance.choice(["DELTA", "DELTA", "DELTA", "SNAPSHOT", "CHECKPOINT"])
            side = chance.choice(["bid", "ask", None])
            runs.append(row | ({f"{side}_prices": [100], f"{side}_amounts": [1]} if side else {}))
    return pa.Table.from_pylist(runs, BOOK.storage.columns)


def commit(tables, kind, *parts):
    writer = BulkWriter(tables)
    view = writer.view(kind.storage.table, "")
    writer.commit(view, [file for rows in parts for file in view.write(rows)])


def fill(tables):
    """Store trades with a hole and books with takeovers, beside a file that was never committed."""
    for numbers in (range(1, 40), range(60, 100)):
        commit(tables, TICK, trades(BTC, numbers), trades(PEPE, numbers))
    BulkWriter(tables).view("ticks", "").write(trades(BTC, range(1, 3)))
    books = {case.ticker: case.rows for case in (*BOOKS, *OVERLAPS)}
    commit(tables, BOOK, *(part for rows in books.values() for part in (rows[:17], rows[17:])))


def lake_of(folder):
    (folder / ".data/lake").mkdir(parents=True)
    return folder / ".data/lake"


def export_missing(world, folder):
    ports = {f"RELAY_CLIENT_{name.upper()}_PORT": str(world.ports[name]) for name in ("request", "subscribe")}
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        done = run_command(shlex.split(block("Export the missing time"))[1:], environment=ports)
    assert done.returncode == 0, done.stderr


def sdk_answers(world):
    with world.client() as client:
        vwap = {}
        for ticker in (BTC, PEPE):
            rows = client.sql("SELECT price, amount FROM ticks", tickers=ticker).to_pylist()
            vwap[ticker] = float(sum(row["price"] * row["amount"] for row in rows) / sum(row["amount"] for row in rows))
        series = client.inventory("*")
        missing = [(one.ticker, one.kind, hole.start_ns, hole.end_ns) for one in series for hole in one.missing]
        return {"vwap": vwap, "missing": sorted(missing), "books": client.sql("SELECT * FROM books")}


def assert_same_books(found, expected):
    assert found.column_names == expected.column_names
    assert found.sort_by(BOOK_ORDER).to_pylist() == expected.sort_by(BOOK_ORDER).to_pylist()


def assert_same(found, expected):
    vwap = {row["ticker"]: row["vwap"] for row in found["vwap"].to_pylist()}
    assert vwap == pytest.approx(expected["vwap"], rel=1e-13, abs=0)
    assert sorted(tuple(row.values()) for row in found["missing"].to_pylist()) == expected["missing"]
    assert_same_books(found["books"], expected["books"])


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    """Return a folder with tables and their exported missing time, and the SDK's answers."""
    folder = tmp_path_factory.mktemp("engines")
    with ready_world(lake_of(folder)) as world:
        fill(world.tables)
        export_missing(world, folder)
        expected = sdk_answers(world)
    assert {kind for _, kind, *_ in expected["missing"]} == {"tick", "book"}
    assert len(expected["books"]) < open_table(open_catalog(world.tables), "books").scan().count()
    return folder, expected


@pytest.fixture
def own_folder(tmp_path, recorded):
    """Return a folder with the same rows, which a test may change."""
    tables = lake_in(lake_of(tmp_path))
    copied_tables(tables)
    fill(tables)
    shutil.copy(recorded[0] / "missing.parquet", tmp_path)
    return tmp_path


@each_engine
def test_a_recipe_gives_the_answers_of_the_sdk(recorded, engine):
    folder, expected = recorded
    assert_same(answers(engine, folder, recipe(engine)), expected)


@each_engine
def test_a_recipe_leaves_out_the_same_rows_of_tangled_runs(tmp_path, engine):
    chance = random.Random(1)
    with ready_world(lake_of(tmp_path)) as world, world.client() as client:
        commit(world.tables, TICK, trades(BTC, range(1, 3)))
        export_missing(world, tmp_path)
        rows = pa.concat_tables(tangled_book(f"C{number}/USD.KRAKEN", chance) for number in range(150))
        commit(world.tables, BOOK, rows)
        expected = client.sql("SELECT * FROM books")
    assert len(expected) < len(rows)
    assert_same_books(answers(engine, tmp_path, recipe(engine))["books"], expected)


@each_engine
def test_opened_tables_outlast_their_metadata_file_and_a_compaction(own_folder, recorded, engine):
    # ClickHouse's results are not lazy, so it asks again.
    again = "vwap = db.query(query, 'ArrowTable')" if engine == "ClickHouse" else ""
    assert_same(answers(engine, own_folder, recipe(engine) + WRITING + again), recorded[1])


@each_engine
def test_a_recipe_reads_files_that_lack_a_newer_column(own_folder, recorded, engine):
    table = open_table(open_catalog(lake_in(own_folder / ".data/lake")), "ticks")
    with table.update_schema() as update:
        update.add_column("newer", table.schema().find_type("is_block"))
    table.append(trades(BTC, range(100, 101)).append_column("newer", pa.array([True])))
    counting = {
        "DuckDB": "print(*db.sql('SELECT count(*), count(newer) FROM ticks').fetchall()[0])",
        "Polars": "print(*ticks.select(pl.len(), c.newer.count()).collect().row(0))",
        "ClickHouse": "print(db.query('SELECT count(*), count(newer) FROM ticks', 'TSV'))",
    }
    assert run(engine, own_folder, recipe(engine) + counting[engine]).split()[-2:] == ["159", "1"]


@each_engine
def test_the_block_for_compose_reads_with_the_read_only_accounts(team_tables, recorded, tmp_path, monkeypatch, engine):
    folder, expected = recorded
    fill(team_tables.settings)
    shutil.copy(folder / "missing.parquet", tmp_path)
    owner = make_url(team_tables.settings.catalog_uri)
    login = {"PGHOST": owner.host, "PGPORT": str(owner.port), "PGDATABASE": owner.database, "PGUSER": owner.username}
    login |= {"PGPASSWORD": owner.password, "CATALOG_READER_PASSWORD": "local-only-reader"}
    subprocess.run([sys.executable, ROOT / "docker/catalog/reader.py"], env=os.environ | login, check=True)
    # An engine that ignores the page's settings must be refused by this store, rather than ask a cloud.
    monkeypatch.setenv("AWS_ENDPOINT_URL", team_tables.proxy.endpoint)
    monkeypatch.setenv("AWS_REGION", "us-east-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "nobody")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "nothing")
    opening = block("Compose").replace(":5432/lake", f":{owner.port}/{owner.database}")
    for name, value in team_tables.reader_properties.items():
        opening = re.sub(f'"{name}": "[^"]+"', f'"{name}": "{value}"', opening)
    assert_same(answers(engine, tmp_path, recipe(engine, opening)), expected)


def test_the_block_for_compose_has_the_defaults_of_compose():
    defaults = dict(re.findall(r"\$\{(\w+):-([^}]+)\}", (ROOT / "docker-compose.yml").read_text()))
    for text in (
        "reader:{CATALOG_READER_PASSWORD}@127.0.0.1:{CATALOG_PORT}/lake",
        '"http://127.0.0.1:{S3_PORT}"',
        '"s3.access-key-id": "{S3_READER_ACCESS_KEY}"',
        '"s3.secret-access-key": "{S3_READER_SECRET_KEY}"',
    ):
        assert text.format(**defaults) in block("Compose")


def test_duckdb_and_polars_lose_digits_as_the_page_warns(recorded):
    checks = f"""
import duckdb, pytest
cheap = db.sql("SELECT * FROM ticks WHERE ticker = '{PEPE}'")
with pytest.raises(duckdb.OutOfRangeException):
    cheap.sum("price * amount").fetchall()
assert cheap.aggregate("max(price::DECIMAL), sum(TRY(price * amount))").fetchall() == [(0, None)]
{block("Polars")}
cubes = ticks.filter(c.ticker == "{PEPE}").select(c.price * c.price * c.price).collect()
assert {{str(cube) for cube in cubes["price"]}} == {{"3E-18"}}
"""
    run("DuckDB", recorded[0], recipe("DuckDB") + checks)


@pytest.mark.release
@pytest.mark.timeout(900)
def test_clickhouse_is_silently_wrong_where_the_page_warns(own_folder):
    checks = f"""
import os, shutil, pytest
def number(query):
    return float(str(db.query(query, "TSV")))
for wrong in ("sum(price * amount)", "sum(quote_amount) / sum(amount)"):
    assert abs(number(f"SELECT {{wrong}} FROM ticks WHERE ticker = '{BTC}'")) < 1_000

table = catalog.load_table("market.ticks")
folder = table.location().removeprefix("file://")
assert number(f"SELECT count() FROM icebergLocal('{{folder}}')") == 158
uncommitted = f"{{folder}}/metadata/00099-{{table.metadata.table_uuid}}.metadata.json"
shutil.copy(table.metadata.metadata_log[-1].metadata_file.removeprefix("file://"), uncommitted)
assert number(f"SELECT count() FROM icebergLocal('{{folder}}')") == 78

paths = files("ticks")
os.remove(paths[0])
pattern = folder + "/{{" + ",".join(os.path.relpath(path, folder) for path in paths) + "}}"
assert 0 < number(f"SELECT count() FROM file('{{pattern}}', Parquet)") < 158
with pytest.raises(Exception, match=os.path.basename(paths[0])):
    number("SELECT count() FROM ticks")
"""
    run("ClickHouse", own_folder, recipe("ClickHouse") + checks)
