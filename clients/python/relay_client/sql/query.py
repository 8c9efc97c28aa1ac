"""Copies the rows that a query needs into temporary files, and runs it there."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

from relay.errors import SettingsError
from relay.protocol.kinds.registry import KINDS
from relay.protocol.ranges import Range, intersect
from relay.protocol.recordings import BARS
from relay.protocol.times import TIME_NS_MAX, TIME_NS_MIN, format_ns
from relay_client.common.arguments import items, text
from relay_client.common.extras import extra
from relay_client.common.flow import run
from relay_client.common.times import TimeLike, parse_time_ns
from relay_client.history.inventory import read_inventory
from relay_client.history.result import BAR_COLUMNS
from relay_client.history.stored_batches import read_batches
from relay_client.live.tick_player import stored_topics
from relay_client.sql.bounds import Bounds, needed_rows

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.connection.context import ClientContext

__all__ = ["run_sql"]

_SCALES = (8, 12, 18)
"""DuckDB adds the scales of a product, so with 18 decimals ``price * amount`` would overflow at 100."""


def run_sql(
    context: ClientContext,
    query: str,
    parameters: Any,
    *,
    tickers: str | Iterable[str],
    start: TimeLike | None,
    end: TimeLike | None,
    timeout_s: float | None,
) -> pa.Table:
    """Return the result of a query, or raise ``SettingsError`` with DuckDB's message."""
    import pyarrow as pa

    from relay.tables.schema import OHLC_COLUMNS

    duckdb, query = extra("duckdb"), text("query", query)
    patterns = [tickers] if isinstance(tickers, str) else items("tickers", tickers)
    start_ns = 0 if start is None else parse_time_ns(start, what="start")
    span = Range(start_ns, 2**63 - 1 if end is None else parse_time_ns(end, what="end"))
    tables = {one.storage.table: (one.name, one.storage.columns) for one in KINDS.values() if one.storage.number}
    tables[BARS] = BARS, pa.schema(map(OHLC_COLUMNS.field, BAR_COLUMNS))
    with (
        tempfile.TemporaryDirectory(prefix="relay-sql-") as folder,
        closing(duckdb.connect(config={"temp_directory": folder})) as database,
    ):
        try:
            database.execute("SET TimeZone = 'UTC'; CREATE SCHEMA market")
            needed = needed_rows(database, query, parameters, list(tables))
            for table, (kind, schema) in tables.items():
                batches = _batches(context, kind, patterns, span, needed.get(table, []), timeout_s)
                _create_view(database, table, schema, batches, Path(folder, f"{table}.parquet"))
            result = database.sql(query, params=parameters)
            return pa.table({}) if result is None else result.to_arrow_table()
        except duckdb.Error as error:
            hint = f"; the tables are {', '.join(sorted(tables))}" * isinstance(error, duckdb.CatalogException)
            raise SettingsError(f"the query failed: {error}{hint}") from error


def _batches(
    context: ClientContext,
    kind: str,
    patterns: Sequence[str],
    span: Range,
    needs: Sequence[Bounds],
    timeout_s: float | None,
) -> Iterator[pa.RecordBatch]:
    if not needs:
        return
    since_ns = max(span.start_ns, min(need.start_ns for need in needs))
    named = {ticker for need in needs for ticker in need.tickers or ("*",)}
    if list(patterns) == ["*"] and "*" not in named:
        patterns = sorted(named)
    since = format_ns(since_ns) if TIME_NS_MIN <= since_ns <= TIME_NS_MAX else None
    stored = {
        (one.ticker, one.period_seconds): one.span
        for pattern in patterns
        for one in run(read_inventory(context, pattern, kind=kind, since=since, timeout_s=timeout_s))
    }
    for (ticker, period), whole in stored.items():
        topic = f"{ticker}|{kind}" + f":{period}" * bool(period)
        wanted = intersect(span, (Range(need.start_ns, need.end_ns) for need in needs if need.allows(ticker, period)))
        for part in intersect(whole, wanted):
            yield from run(
                read_batches(
                    context,
                    stored_topics(topic)[0],
                    start=part.start_ns,
                    end=part.end_ns,
                    last=None,
                    unit="ns",
                    timeout_s=timeout_s,
                )
            )


def _create_view(database: Any, table: str, schema: pa.Schema, batches: Iterable[pa.RecordBatch], path: Path) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    scales = {field.name: _SCALES[0] for field in schema if pa.types.is_decimal(field.type)}
    with pq.ParquetWriter(path, schema, compression="lz4") as file:
        for batch in batches:
            file.write_batch(batch)
            scales = {name: _scale_needed(batch[name], scale) for name, scale in scales.items()}
    columns = (
        f'"{name}"::DECIMAL(38, {scales[name]}) AS "{name}"' if name in scales else f'"{name}"' for name in schema.names
    )
    rows = f"SELECT {', '.join(columns)} FROM read_parquet('" + str(path).replace("'", "''") + "')"  # noqa: S608
    database.execute(f'CREATE VIEW "{table}" AS {rows}; CREATE VIEW market."{table}" AS {rows}')


def _scale_needed(column: pa.Array, least: int) -> int:
    import pyarrow as pa

    for scale in _SCALES[_SCALES.index(least) : -1]:
        try:
            column.cast(pa.decimal128(38, scale))
        except pa.ArrowInvalid:
            continue
        return scale
    return _SCALES[-1]
