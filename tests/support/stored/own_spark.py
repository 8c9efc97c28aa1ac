"""What the tests of ``spark_jobs.lake`` share: settings files, a book that two ingestors have stored, a comparison."""

from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import tomlkit

from relay.tables import TableSettings
from spark_jobs.lake import Lake, open_lake
from tests.support.stored.research import BookMarket, made_up_book


def write_config(folder: Path, tables: TableSettings, **more: object) -> Path:
    """Write the settings file of a data folder, as ``relay up`` does."""
    path = folder / "run" / "relay.toml"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(tomlkit.dumps({"job": {"catalog_uri": tables.catalog_uri, "warehouse": tables.warehouse, **more}}))
    return path


def session_without_catalog(spark):
    """Return a session of the shared Spark that has the connectors, and no tables yet."""
    session = spark[0].newSession()
    # A new session has the settings with which the shared Spark was started.
    for key in session.conf.getAll:
        if key.startswith("spark.sql.catalog."):
            session.conf.unset(key)
    return session


def lake_on(spark, config: Path, *, exact: bool = True) -> Lake:
    return open_lake(config=config, spark=session_without_catalog(spark), exact=exact)


def book_stored_twice(ticker: str) -> BookMarket:
    """Return a book whose rows a second ingestor has stored too, under higher numbers."""
    book = made_up_book(ticker, 1)
    at = book.rows.schema.get_field_index("number")
    again = book.rows.set_column(at, book.rows.schema.field(at), pc.add(book.rows["number"], 10**12))
    return BookMarket(ticker, book.states, pa.concat_tables([book.rows, again]))


def assert_same_rows(frame, expected: pa.Table, *key: str) -> None:
    """Assert that a DataFrame has a table's columns and rows, and that there are any."""
    found = frame.toArrow()
    assert found.column_names == expected.column_names, (found.column_names, expected.column_names)
    assert len(found) == len(expected) > 0, (len(found), len(expected))
    order = [(name, "ascending") for name in key]
    found = found.sort_by(order)
    expected = expected.cast(found.schema).sort_by(order)
    for name in found.column_names:
        if found[name] != expected[name]:
            pairs = enumerate(zip(found[name].to_pylist(), expected[name].to_pylist(), strict=True))
            raise AssertionError(f"{name} differs: {[(at, pair) for at, pair in pairs if pair[0] != pair[1]][:5]}")
