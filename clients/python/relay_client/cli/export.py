"""``relay export``: stored data as files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.errors import PeerError, SettingsError
from relay.model.kinds.registry import KINDS, QUOTE, kind_name, kind_word
from relay.model.ranges import Range, describe, intersect
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import MarketTopic
from relay_client.cli.options import check_range, connection_options, grade_option, note_simulation, open_client
from relay_client.client import Client
from relay_client.common.flow import run
from relay_client.common.times import parse_time_ns
from relay_client.live.tick_player import parse_stored_topic
from relay_client.stored.books.flows import read_update_pages
from relay_client.stored.inventory import read_series
from relay_client.stored.least_grade import check_gradable
from relay_client.values.symbols import Symbol

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.stored.stored_batches import StoredBatches

__all__ = ["command"]

EXIT_PARTIAL = 5
_BACKTEST_FORMATS = ("nautilus", "hftbacktest")
_Sources = dict[MarketTopic, "StoredBatches"]
_Read = Callable[..., "StoredBatches"]


@click.command("export")
@click.argument("tickers", metavar="TICKER...", nargs=-1, required=True)
@click.option(
    "--output",
    required=True,
    type=click.Path(path_type=Path),
    help="File; - for standard output; for a backtester a folder.",
)
@click.option(
    "--format",
    "form",
    type=click.Choice(["parquet", "csv", "freqtrade", "tardis", *_BACKTEST_FORMATS]),
    help="[default: by the file's name]",
)
@click.option("--period", help="Export bars of this period, such as 1m.")
@click.option("--kind", help="Export this data kind. [default: tick; for nautilus and hftbacktest, all]")
@click.option("--start", help="ISO 8601 with Z or an offset, or a UTC date. [default: the first stored row]")
@click.option("--end", help="Export rows before this time. [default: now]")
@click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end.")
@click.option("--after-end", is_flag=True, help="Include flat candles and funding after a market's stated end.")
@click.option("--strict", is_flag=True, help=f"Exit with {EXIT_PARTIAL} when a part of the range is missing.")
@grade_option
@connection_options
def command(
    tickers: tuple[str, ...],
    output: Path,
    form: str | None,
    period: str | None,
    kind: str | None,
    timeout: int | None,
    *,
    strict: bool,
    after_end: bool = False,
    grade: str = "received",
    **options: Any,
) -> None:
    """Write stored data of TICKER, or of a pattern such as '*/USDT.BINANCE', in bounded memory. Nothing is fetched.

    \b
    relay export BTC/USDT.BINANCE --last 7d --output trades.parquet
    relay export '*/USDT.BINANCE' --period 5m --format freqtrade --output user_data/data/binance
    relay export BTC/USDT.BINANCE --format tardis --output trades.csv.gz
    relay export BTC/USDT.BINANCE --last 1h --format nautilus --output catalog

    \b
    Exit codes: 0 done, also when ranges are missing (reported on standard error); 2 wrong arguments;
    3 unknown ticker, or no rows; 4 try again; 5 with --strict when something is missing.
    """
    form = form or _infer_file_format(output)
    if options["last"] is not None:
        check_range(options["start"], options["last"])
    span = {name: options.pop(name) for name in ("start", "end", "last")}
    if form in _BACKTEST_FORMATS:
        from relay_client.cli.export_backtest import BacktestExport

        if after_end:
            raise SettingsError(f"expected no --after-end for {form}; export those rows as parquet or csv")
        with open_client(**options) as client:
            kinds = "bars" if period else kind
            export = BacktestExport(client, tickers, form=form, kinds=kinds, span=span, timeout=timeout, grade=grade)
            if not export.write(output, strict=strict):
                raise SystemExit(EXIT_PARTIAL)
        return
    kind = kind and kind_name(kind)
    if period and kind is not None and kind != "ohlc":
        raise SettingsError(f"expected either --period or --kind {kind_word(kind)}, got both")
    if kind == "ohlc" and not period:
        raise SettingsError("expected --period for bars, such as --period 1m")
    with open_client(**options) as client:
        topics = _resolve_topics(client, tickers, f"ohlc:{period}" if period else kind or "tick", timeout)
        _check_topics(topics, form)
        check_gradable(topics, grade)
        read = partial(client.batches, timeout=timeout, clock="stored", after_end=after_end, grade=grade)
        found = {topic: _open_batches(client, read, topic, span, timeout) for topic in topics}
        sources = {topic: source for topic, source in found.items() if source is not None}
        added = _with_funding_and_marks(read, sources) if form == "freqtrade" else {}
        sources |= added
        topics = list(dict.fromkeys([*topics, *added]))
        counts = dict.fromkeys(topics, 0)
        _write_export(client, sources, form, output, counts, timeout)
        _print_lifetime_warnings(sources, after_end=after_end)
        if not any(counts.values()):
            raise PeerError(
                "expected stored rows, found none in the range; `relay data list` shows what is stored, and "
                "`relay history` fetches bars",
                code=ErrorCode.INVALID_RANGE,
            )
        note_simulation(client, (str(topic.ticker) for topic, count in counts.items() if count))
        late_notes = {topic: _late_state_note(client, topic, source, timeout) for topic, source in sources.items()}
    _print_counts(counts, sources, added, late_notes)
    if strict and (len(sources) < len(topics) or any(source.missing for source in sources.values())):
        raise SystemExit(EXIT_PARTIAL)


def _print_counts(
    counts: dict[MarketTopic, int], sources: _Sources, added: _Sources, late_notes: dict[MarketTopic, str]
) -> None:
    for topic, count in counts.items():
        missing = sources[topic].missing if topic in sources else ()
        lack = f"; missing {describe(missing)}" if missing else ""
        click.echo(f"{topic}: {count} rows{lack}", err=True)
        if missing:
            _warn_if_incomplete(sources[topic])
        if note := late_notes.get(topic):
            click.echo(f"  {note}", err=True)
        if missing and topic in added:
            bounds = f"--start {format_ns(missing[0].start_ns)} --end {format_ns(missing[-1].end_ns)}"
            advice = f"relay data fetch {topic.ticker} --kind {topic.kind} {bounds}"
            click.echo(f"  a futures backtest needs them for its funding fees; `{advice}` fetches them", err=True)


def _print_lifetime_warnings(sources: _Sources, *, after_end: bool) -> None:
    for topic, source in sources.items():
        if source.warning:
            click.echo(f"warning: {source.warning}", err=True)
        if source.ended_at_ns is not None and topic.kind in ("ohlc", "funding") and not after_end:
            click.echo("  flat candles and funding after the end are exported only with --after-end", err=True)


def _warn_if_incomplete(source: StoredBatches) -> None:
    if source.completeness is not None and source.completeness.incomplete_ranges:
        times = describe(source.completeness.incomplete_ranges)
        text = "the price has left the snapshot's range; the received levels are exported, but a better one may exist"
        click.echo(f"  in {times}, {text}", err=True)


def _late_state_note(client: Client, topic: MarketTopic, source: StoredBatches, timeout: int | None) -> str:
    """Return where the rows of missing time are, if some came late and have no exchange time; else an empty text."""
    late = KINDS[topic.kind].late if topic.kind in KINDS else None
    if late is None or not source.missing:
        return ""
    within = Range(source.missing[0].start_ns, source.missing[-1].end_ns)
    reading = client._context.read(
        lambda tables: tables.read_runs(late, str(topic.ticker), within=within), timeout_s=timeout
    )
    runs, _ = run(reading, timeout)
    count = sum(one.last - one.first + 1 for one in runs)
    return f"{count} more rows came late, at an unknown time; --kind {late.storage.table} exports them" if count else ""


def _infer_file_format(output: Path) -> str:
    if output.suffix == ".parquet":
        return "parquet"
    if output.name.endswith((".csv", ".csv.gz")) or str(output) == "-":
        return "csv"
    raise SettingsError(f"expected --format, or a name that ends in .parquet, .csv or .csv.gz, got {output.name!r}")


def _resolve_topics(client: Client, tickers: Sequence[str], default: str, timeout: int | None) -> Sequence[MarketTopic]:
    texts = []
    for text in tickers:
        name, _, kind = text.partition("|")
        kind = kind or default
        texts += [f"{one}|{kind}" for one in client.tickers(name, kind=kind.partition(":")[0], timeout=timeout)]
    return list(dict.fromkeys(map(parse_stored_topic, texts)))


def _check_topics(topics: Sequence[MarketTopic], form: str) -> None:
    from relay_client.export.layouts import check_file_name_collisions, check_kind

    for topic in topics:
        check_kind(form, topic)
    if form == "freqtrade" and len({topic.ticker.exchange for topic in topics}) > 1:
        raise SettingsError("expected tickers of one exchange, as in a folder of freqtrade; export each by itself")
    if form == "freqtrade":
        check_file_name_collisions(topics)
    if form != "freqtrade" and len({topic.kind for topic in topics}) > 1:
        raise SettingsError("expected one data kind in a file, got several; export each by itself")


def _open_batches(
    client: Client, read: _Read, topic: MarketTopic, span: dict[str, Any], timeout: int | None
) -> StoredBatches | None:
    if span["start"] or span["last"]:
        return read(str(topic), **span)
    list_series = partial(read_series, client._context, str(topic.ticker), timeout_s=timeout)
    series = run(list_series(kind=topic.kind), timeout)
    stored = next((one for one in series if one.period_seconds == (topic.period_seconds or 0)), None)
    whole = None if stored is None else stored.span
    if whole is None and (period := topic.period_seconds):
        parts = [one for one in series if not period % one.period_seconds]
        if spans := [one.span for one in (*parts, *run(list_series(kind="tick"), timeout))]:
            whole = Range(min(one.start_ns for one in spans), max(one.end_ns for one in spans))
    end_ns = parse_time_ns(span["end"], what="end") if span["end"] else whole.end_ns if whole else 0
    if not whole or end_ns <= whole.start_ns:
        return None
    found = read(str(topic), start=whole.start_ns, end=end_ns, unit="ns")
    if stored is None:
        return found
    judged = Range(stored.inner.start_ns, end_ns) if span["end"] else stored.inner
    return replace(found, missing=tuple(intersect(judged, found.missing)))


def _with_funding_and_marks(read: _Read, sources: _Sources) -> _Sources:
    """Return the funding rates and mark candles for the time of each perpetual's bars."""
    from relay_client.export.freqtrade_futures import funding_and_mark_ranges

    spans = {
        topic: span
        for bars, source in sources.items()
        for topic, span in funding_and_mark_ranges(bars, source.span).items()
    }
    return {
        topic: read(str(topic), start=span.start_ns, end=span.end_ns, unit="ns")
        for topic, span in spans.items()
        if topic not in sources
    }


def _write_export(
    client: Client, sources: _Sources, form: str, output: Path, counts: dict[MarketTopic, int], timeout: int | None
) -> None:
    from relay.model.venues import tardis_venue_name
    from relay_client.common.files import write_batches
    from relay_client.export.freqtrade_futures import FUTURES_KINDS, futures_rows
    from relay_client.export.layouts import freqtrade_path, freqtrade_rows, with_kind, with_unit
    from relay_client.export.tardis import count_rows_without_receipt, tardis_batches

    names_units = any(topic.ticker.settle and _has_amounts(source.schema) for topic, source in sources.items())

    def batches() -> Iterator[pa.RecordBatch]:
        for topic, source in sources.items():
            parts = with_kind(source, topic.kind)
            clocks = Counter[str | None]()
            copies: list[int] = []
            if form == "tardis":
                parts = _book_update_batches(client, topic, source.span) if topic.kind == "book" else parts
                symbol = _native_symbol(client, topic, timeout)
                parts = _count_and_move_clock_columns(topic, count_rows_without_receipt(parts, copies.append), clocks)
                parts = tardis_batches(topic.kind, parts, exchange=tardis_venue_name(topic.ticker), symbol=symbol)
            else:
                parts = with_unit(parts, client.amount_unit(str(topic.ticker))) if names_units else parts
                parts = _count_and_move_clock_columns(topic, parts, clocks)
            for rows in parts:
                counts[topic] += len(rows)
                yield rows
            if sum(copies):
                noun = "updates" if topic.kind == "book" else "rows"
                text = "have no time of receipt, so their local_timestamp repeats the exchange's time"
                click.echo(f"{topic}: {sum(copies)} {noun} {text}", err=True)
            _print_clock_notes(topic, clocks)

    if form != "freqtrade":
        write_batches(batches(), output, "parquet" if form == "parquet" else "csv")
        return
    for topic, source in sources.items():
        if topic.kind in FUTURES_KINDS:
            hourly = futures_rows(client, topic, source.span, timeout)
            if len(hourly):
                counts[topic] = write_batches(hourly.to_batches(), freqtrade_path(output, topic), "feather")
            continue
        if (unit := client.amount_unit(str(topic.ticker))) is None:
            raise SettingsError(
                f"expected the contract size of {topic.ticker}, because freqtrade counts the base asset, but no market "
                "list states it; serve its exchange, or export it as parquet or csv"
            )
        rows = (freqtrade_rows(one, unit) for one in source)
        counts[topic] = write_batches(rows, freqtrade_path(output, topic), "feather")


def _count_and_move_clock_columns(
    topic: MarketTopic, batches: Iterator[pa.RecordBatch], clocks: Counter[str | None]
) -> Iterator[pa.RecordBatch]:
    """Move the clock columns of quotes to the end, and count rows by ``quote_clock``. Other kinds pass unchanged."""
    from relay.tables.read.quote_times import CLOCK_COLUMNS

    if topic.kind != QUOTE.name:
        yield from batches
        return
    for rows in batches:
        clocks.update({one["values"]: one["counts"] for one in rows["quote_clock"].value_counts().to_pylist()})
        yield rows.select(sorted(rows.schema.names, key=lambda name: name in CLOCK_COLUMNS.names))


def _print_clock_notes(topic: MarketTopic, clocks: Counter[str | None]) -> None:
    from relay.tables.read.exchange_clock import ESTIMATED

    if clocks[ESTIMATED]:
        click.echo(f"{topic}: the exchange time of {clocks[ESTIMATED]} rows is estimated", err=True)
    if clocks[None]:
        text = "share no clock with trades: they have only a time of receipt, and no exchange time can be estimated"
        click.echo(f"{topic}: {clocks[None]} rows {text}", err=True)


def _has_amounts(columns: pa.Schema) -> bool:
    return any(word in name for name in columns.names for word in ("amount", "volume", "open_interest"))


def _find_market(client: Client, topic: MarketTopic, timeout: int | None) -> Symbol | None:
    # Imported tickers may be of an exchange that the relay does not know.
    with suppress(PeerError):
        return next(iter(client.symbols(ticker=str(topic.ticker), timeout=timeout)), None)
    return None


def _native_symbol(client: Client, topic: MarketTopic, timeout: int | None) -> str:
    market = _find_market(client, topic, timeout)
    return market.native_symbol if market and market.native_symbol else topic.ticker.base + topic.ticker.quote


def _book_update_batches(client: Client, topic: MarketTopic, span: Range) -> Iterator[pa.RecordBatch]:
    """Yield a book's valid updates instead of its table rows, because Tardis's format cannot mark a withdrawn row."""
    for updates in run(read_update_pages(client._context, str(topic.ticker), span, timeout_s=None)):
        yield from updates.to_batches()
