"""The Python, SQL and command that read a selection. None of them fetches anything. No I/O."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from textwrap import indent

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, TICK
from relay.model.periods import MINUTE_NS, SECOND_NS, align_up_ns, format_period, origin_seconds
from relay.model.ranges import Range, subtract
from relay.model.times import format_ns
from relay.tables.assets.query import AssetQuery

__all__ = ["Snippets", "asset_snippets", "bar_snippets", "book_snippets", "record_snippets", "spread_snippets"]

_CALLS = {
    "tick": ("trades", "ticks"),
    "quote": ("quotes", "quotes"),
    "derivative": ("states", "derivative_tickers"),
    "liquidation": ("liquidations", "liquidations"),
}
"""For each data kind, the snippet's variable and SDK method. Other kinds use ``records``, which does not fetch."""
_BOOK_DEPTH = 25
_BAR_COLUMNS = ("start", "open", "high", "low", "close", "volume", "incomplete")


@dataclass(frozen=True, slots=True)
class Snippets:
    """Code that reads the same rows in three ways. `sql` is null where SQL cannot, as for a book at one time."""

    python: str
    sql: str | None
    command: str


def record_snippets(ticker: str, kind: Kind, span: Range, file: str) -> Snippets:
    """Return the snippets that read the rows of a data kind. ``file`` is the name of the exported file."""
    result, call = _CALLS.get(kind.name, ("rows", "records"))
    more = {"kind": _string_literal(kind.name)} if call == "records" else {}
    order = f"time_ns, {kind.storage.number}"
    sql = f"SELECT *\nFROM {kind.storage.table}\n{_where_clause(ticker, 'time', span)}\nORDER BY {order}"
    python = _python_snippet(result, call, ticker, _range_arguments(span) | more)
    if kind is BOOK:
        python = _batches_snippet(
            "rows", f"{ticker}|book", span, "The stored rows. book_updates() begins with the whole book."
        )
    options = [] if kind is TICK else ["--kind", kind.name]
    return Snippets(python, sql, _export_command(ticker, options, span, file))


def bar_snippets(
    ticker: str,
    period: int,
    span: Range,
    file: str,
    *,
    sources: Mapping[int, Sequence[Range]],
    has_partial_trades: bool,
) -> Snippets:
    """Return the snippets that read bars.

    Args:
        sources: the ranges whose bars are not stored but can be derived, by the period of the shorter source bars (0
            for trades).
        has_partial_trades: some trades of a missing bar may be stored.
    """
    name = format_period(period)
    arguments = _range_arguments(span) | {"period": _string_literal(name), "fetch": "False"}
    python = _python_snippet("bars", "history", ticker, arguments)
    if has_partial_trades:
        note = "history() also makes incomplete bars where trades are missing."
        python = _batches_snippet("bars", f"{ticker}|ohlc:{name}", span, note)
    command = _export_command(ticker, ["--period", name], span, file)
    return Snippets(python, _bar_query(ticker, period, span, sources), command)


def book_snippets(ticker: str, at_ns: int) -> Snippets:
    """Return the snippets that read the book at one time."""
    at = format_ns(at_ns)
    python = _python_snippet(
        "book", "book", ticker, {"at": _string_literal(at), "depth": str(_BOOK_DEPTH)}, shown="book"
    )
    return Snippets(python, None, shlex.join(["relay", "book", ticker, "--at", at, "--depth", str(_BOOK_DEPTH)]))


def asset_snippets(query: AssetQuery, times: range) -> Snippets:
    """Return the snippets that read an asset's markets. SQL has only whole minutes, and no options."""
    span = Range(min(times.start, times.stop - 1), times.stop)
    every = f"{times.step // 10**6}ms" if times.step % SECOND_NS else format_period(times.step // SECOND_NS)
    given = {"start": format_ns(span.start_ns), "end": format_ns(span.end_ns), "every": every, **_asset_options(query)}
    arguments = {name: json.dumps(value, ensure_ascii=False) for name, value in given.items()}
    shown = 'samples.to_df(), samples.totals("open_interest").to_df()'
    python = _python_snippet("samples", "across", query.asset, arguments, shown=shown)
    sql = None
    if times.step == MINUTE_NS and not _asset_options(query):
        where = _where_clause(query.asset, "time", span).replace("ticker", "asset", 1)
        sql = f"SELECT *\nFROM asset_samples\n{where}\nORDER BY time, ticker"
    return Snippets(python, sql, _across_command([query.asset], given | {"output": "across.parquet"}))


def spread_snippets(template: AssetQuery, when: int | Range) -> Snippets:
    """Return the snippets that rank all assets by their spread of funding."""
    options = _asset_options(template)
    if isinstance(when, Range):
        times = {"start": format_ns(when.start_ns), "end": format_ns(when.end_ns)}
        flags = times
    else:
        times = {"at": format_ns(when)}
        flags = {"end": format_ns(when)}
    given = {**times, **options}
    arguments = {name: json.dumps(value, ensure_ascii=False) for name, value in given.items()}
    python = _python_snippet("spreads", "funding_spreads", "", arguments, shown="spreads.to_df()")
    return Snippets(python, None, _across_command([], {**flags, **options}))


def _asset_options(query: AssetQuery) -> dict[str, object]:
    """Return the arguments of ``across`` that differ from their defaults."""
    default = AssetQuery(query.asset)
    names = ("quote", "depth_bps", "clock", "include", "exclude")
    options = {name: getattr(query, name) for name in names if getattr(query, name) != getattr(default, name)}
    if query.funding_period_ns != default.funding_period_ns:
        options["funding_period"] = format_period(query.funding_period_ns // SECOND_NS)
    return options


def _across_command(assets: Sequence[str], options: Mapping[str, object]) -> str:
    lines = [["relay", "across", *assets]]
    for name, given in options.items():
        flag = "--" + name.replace("_", "-")
        if isinstance(given, Mapping):
            lines += [[flag, f"{ticker}={coins}"] for ticker, coins in given.items()]
        else:
            lines += [[flag, str(value)] for value in (given if isinstance(given, tuple) else [given])]
    return " \\\n  ".join(map(shlex.join, lines))


def _python_snippet(result: str, call: str, ticker: str, arguments: dict[str, str], shown: str = "") -> str:
    lines = [
        "from relay_client import Client",
        "",
        "with Client() as client:",
        f"    {result} = client.{call}(",
        *([f"        {_string_literal(ticker)},"] if ticker else []),
        *(f"        {name}={value}," for name, value in arguments.items()),
        "    )",
        f"print({shown})" if shown else f'print({result}.to_df())\nprint("missing:", {result}.missing)',
    ]
    return "\n".join(lines)


def _batches_snippet(result: str, topic: str, span: Range, note: str) -> str:
    code = _python_snippet(result, "batches", topic, _range_arguments(span), shown=f'"missing:", {result}.missing')
    reading, _, ending = code.rpartition("\n")
    return f"# {note}\n{reading}\n    frame = {result}.to_reader().read_pandas()\nprint(frame)\n{ending}"


def _range_arguments(span: Range) -> dict[str, str]:
    return {"start": _string_literal(format_ns(span.start_ns)), "end": _string_literal(format_ns(span.end_ns))}


def _string_literal(value: str) -> str:
    return json.dumps(value, ensure_ascii=False)


def _export_command(ticker: str, options: Sequence[str], span: Range, file: str) -> str:
    times = ["--start", format_ns(span.start_ns), "--end", format_ns(span.end_ns)]
    return " \\\n  ".join(map(shlex.join, [["relay", "export", ticker, *options], times, ["--output", file]]))


def _bar_query(ticker: str, period: int, span: Range, sources: Mapping[int, Sequence[Range]]) -> str:
    whole = Range(align_up_ns(span.start_ns, period), align_up_ns(span.end_ns, period))
    columns = ", ".join(_BAR_COLUMNS)
    stored = f"FROM ohlc\n{_where_clause(ticker, 'start', whole)}\n  AND period_seconds = {period}"
    made = [_derived_bars_sql(ticker, period, part, ranges) for part, ranges in sources.items() if ranges]
    if not made:
        return f"SELECT {columns}\n{stored}\nORDER BY start"
    parts = "\nUNION ALL\n".join([f"SELECT {columns}, false AS is_made\n{stored}", *made])
    return (
        "-- Bars are made only for the times that are now stored in full.\n"
        f"SELECT DISTINCT ON (start) {columns}\nFROM (\n{indent(parts, '  ')}\n)\nORDER BY start, incomplete, is_made"
    )


def _derived_bars_sql(ticker: str, period: int, part: int, ranges: Sequence[Range]) -> str:
    hull = Range(ranges[0].start_ns, ranges[-1].end_ns)
    if part:
        column = "start"
        # Take prices from the source bars that have trades, because the others only repeat an earlier close. If none
        # has trades, use them all.
        prices = ["arg_min(open, start)", "max(high)", "min(low)", "arg_max(close, start)"]
        values = [f"coalesce({one} FILTER (trades > 0 OR volume IS DISTINCT FROM 0), {one})" for one in prices]
        values += ["CASE WHEN count(volume) = count(*) THEN sum(volume) END", "bool_or(incomplete)"]
        rows = f"FROM ohlc\n{_where_clause(ticker, column, hull)}\n  AND period_seconds = {part}"
    else:
        column = "time"
        order = "ORDER BY time_ns, trade_number"
        values = [f"first(price {order})", "max(price)", "min(price)", f"last(price {order})", "sum(amount)", "false"]
        rows = f"FROM ticks\n{_where_clause(ticker, column, hull)}"
    for hole in subtract(hull, ranges):
        rows += f"\n  AND NOT ({column} >= '{format_ns(hole.start_ns)}' AND {column} < '{format_ns(hole.end_ns)}')"
    origin = format_ns(origin_seconds(period) * SECOND_NS)
    start = f"time_bucket(INTERVAL {period} SECOND, {column}, TIMESTAMPTZ '{origin}')"
    columns = ",\n  ".join([start, *values, "true"])
    return f"SELECT\n  {columns}\n{rows}\nGROUP BY 1"


def _where_clause(ticker: str, column: str, span: Range) -> str:
    literal = ticker.replace("'", "''")
    lines = [f"WHERE ticker = '{literal}'"]
    if span.start_ns % 1_000 or span.end_ns % 1_000:
        # Compare the integer columns, because DuckDB's timestamps have only microsecond precision.
        lines += [f"{column}_ns >= {span.start_ns}", f"{column}_ns < {span.end_ns}"]
    else:
        lines += [f"{column} >= '{format_ns(span.start_ns)}'", f"{column} < '{format_ns(span.end_ns)}'"]
    return "\n  AND ".join(lines)
