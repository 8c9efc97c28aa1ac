"""Runs a batch job for the command line: checks its options, opens Spark, prints its report."""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fnmatch import fnmatchcase
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

import click
from py4j.protocol import Py4JJavaError
from pyspark.errors import PySparkException
from rich.table import Table
from rich.text import Text

from relay.errors import PeerError, RetryableError, SettingsError, StorageError
from relay.eventlog.kafka import KafkaEventLog
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.model.research_arguments import checked_markouts, checked_size
from relay.model.tickers import parse_ticker
from relay.model.time_arguments import is_span, parse_interval_ns, parse_span_ns, parse_time_ns
from relay.model.times import TIME_NS_MAX, format_ns
from relay.observability.console import table_console
from relay.tables.assets.query import AssetQuery, parse_included
from relay.tables.catalog import open_table, storage_errors
from relay.tables.filters import stored_time
from relay.tables.pinned import open_pinned, pin_tables
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.rows.sized_bars import BarMeasure
from relay.tables.schema import TICKS_TABLE
from relay.tables.verify.headlines import format_verdict_summary
from relay.tables.verify.probable_conventions import decided, stored_peers
from relay.tables.verify.verdicts import VerifiedDay
from spark_jobs.assets.summaries import summarize_at_once
from spark_jobs.batch.arguments import bar_range, expand_tickers, ticker_pattern
from spark_jobs.batch.audit import audit
from spark_jobs.batch.plans import (
    PARTITIONS_MAX,
    SeriesPlan,
    pinned_view,
    plan_across,
    plan_book_bars,
    plan_book_samples,
    plan_quoted_trades,
    plan_trade_bars,
)
from spark_jobs.batch.rebuild import ExclusiveBarPublisher, acquire_exclusive_publisher, rebuild_bars
from spark_jobs.batch.selection import BarSelection, check_selected_files_intact
from spark_jobs.batch.shards import OutputFolder, sum_counts_by_ticker
from spark_jobs.runtime.session import explain_jvm_crashes, open_session
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.verify.daily_files import open_archives
from spark_jobs.verify.raw_messages import with_raw_messages
from spark_jobs.verify.row_witnesses import RowWitnesses
from spark_jobs.verify.shards import VerifyJob, plan_verify_shards

__all__ = ["BatchOptions", "run_batch_job"]

_STATUSES = ("new", "changed", "equal", "unfinished", "open gap", "overflow")
_TAKE_PATTERNS = ("verify", "across", "summarize", "join-quotes", "trade-bars")
_STORE_TIMEOUT_S = 60
_Report = Mapping[str, Sequence[Mapping[str, Any]]]


@dataclass(frozen=True, slots=True)
class BatchOptions:
    """The command-line options of the batch jobs, not yet parsed."""

    tickers: tuple[str, ...] = ()
    period: str = "1m"
    start: str | None = None
    end: str | None = None
    last: str | None = None
    output: str | None = None
    store: bool = False
    every: str = "1s"
    depth: int = 10
    markouts: tuple[str, ...] = ()
    mid_of: str | None = None
    by: BarMeasure | None = None
    size: str | None = None
    limit: int = 100
    raw: Path | None = None
    as_json: bool = False
    config: Path | None = None
    assets: tuple[str, ...] = ()
    quote: str | None = None
    depth_bps: tuple[int, ...] = ()
    funding_period: str = "8h"
    clock: str = "exchange"
    include: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()


def run_batch_job(name: str, settings: JobSettings, options: BatchOptions) -> int:
    """Run a batch job and return its exit code: 1 if an audit or a verification has found differences.

    Raises:
        SettingsError: an option is wrong, or there are no tables.
        RetryableError: the history job does not store the bars.
    """
    options = replace(
        options, tickers=expand_tickers(settings.tables(), options.tickers, keeps_patterns=name in _TAKE_PATTERNS)
    )
    if name == "verify":
        return _run_verify_job(settings, options)
    if name == "across":
        return _run_across_job(settings, options)
    if name == "summarize":
        return _run_summarize_job(settings, options)
    if name in ("book-bars", "sample-books"):
        return _run_book_job(name, settings, options)
    if name in ("join-quotes", "trade-bars"):
        return _run_trade_job(name, settings, options)
    return _run_bar_job(name, settings, options)


def _run_bar_job(name: str, settings: JobSettings, options: BatchOptions) -> int:
    selected = _parse_bar_selection(options)
    output = _new_output_folder_uri(options.output)
    with closing(FollowedCatalog(settings.tables())) as catalog, storage_errors("opening the tables"):
        if open_table(catalog.current(), TICKS_TABLE) is None:
            raise SettingsError("the catalog has no table market.ticks; name the platform's folder with --data")
        check_selected_files_intact(catalog, selected[0], selected[2])
    with _spark_errors(name), ExitStack() as opened:
        store = None
        if options.store:
            log = opened.enter_context(
                closing(KafkaEventLog(settings.log_bootstrap_servers, options=settings.log_options(), client_id=name))
            )
            store = opened.enter_context(acquire_exclusive_publisher(settings, log))
        session = open_session(settings, name=f"market-relay-{name}", is_batch=True)
        try:
            selection = BarSelection(session, settings.catalog_name, *selected)
            if name == "audit":
                report = audit(selection, pin_tables(settings.tables()), limit=options.limit)._asdict()
            else:
                counts = rebuild_bars(selection, output=output, store=store.topic if store else None)
                report = {"bars": [{"ticker": t, **dict.fromkeys(_STATUSES, 0), **one} for t, one in counts.items()]}
        finally:
            session.stop()
        if options.as_json:
            click.echo(json.dumps(report))
        else:
            _print_report(report)
        for note in _report_notes(report, options, selection.tickers):
            click.echo(note, err=options.as_json)
        if store is not None:
            _await_stored(store, _count_bars_with_status(report, "new", "changed"), settings, is_json=options.as_json)
    return int(bool(report.get("disagreements")))


def _run_book_job(name: str, settings: JobSettings, options: BatchOptions) -> int:
    is_bars = name == "book-bars"
    tickers, period, within = _parse_bar_selection(options) if is_bars else _parse_time_selection(options)
    folder = _new_output_folder_uri(options.output)
    if is_bars:
        plan = plan_book_bars(settings.tables(), tickers, within, period)
    else:
        plan = plan_book_samples(settings.tables(), tickers, within, parse_interval_ns(options.every), options.depth)
    rows = _write_shards(name, settings, plan, folder)
    missing = sorted(set(tickers) - {row["ticker"] for row in rows})
    _report_files({"bars" if is_bars else "samples": rows}, options, "book", missing)
    return 0


def _run_trade_job(name: str, settings: JobSettings, options: BatchOptions) -> int:
    _, _, within = _parse_time_selection(replace(options, tickers=()))
    patterns = [ticker_pattern(text) for text in options.tickers]
    folder = _new_output_folder_uri(options.output)
    join = QuoteJoin(with_quote=True, markouts=checked_markouts(options.markouts), mid_of=_mid_ticker(options))
    sizing = _parse_bar_size_options(options) if name == "trade-bars" else None
    if sizing is None:
        plan = plan_quoted_trades(settings.tables(), patterns or ["*"], within, join)
    else:
        plan = plan_trade_bars(settings.tables(), patterns or ["*"], within, *sizing)
    rows = _write_shards(name, settings, plan, folder)
    missing = [one for one in patterns if not any(fnmatchcase(str(row["ticker"]), one) for row in rows)]
    _report_files({"trades" if sizing is None else "bars": rows}, options, "trade", missing)
    return 0


def _run_across_job(settings: JobSettings, options: BatchOptions) -> int:
    _, _, within = _parse_time_selection(replace(options, tickers=()))
    queries = _parse_asset_queries(options)
    every_ns = parse_interval_ns(options.every)
    output = OutputFolder(_new_output_folder_uri(options.output), pinned_view(settings.tables(), TICK).properties)
    job = plan_across(settings.tables(), queries, within)
    results = _map_in_spark("across", settings, partial(job.write, output), list(job.shards(within, every_ns)))
    if results:
        output.finish()
    for notice in dict.fromkeys(notice for _, notices in results for notice in notices):
        click.echo(notice, err=True)
    rows = [{"asset": row.pop("ticker"), **row} for row in sum_counts_by_ticker(counts for counts, _ in results)]
    _report_files({"samples": rows}, options, "sample", [])
    return 0


def _run_summarize_job(settings: JobSettings, options: BatchOptions) -> int:
    _, _, within = _parse_time_selection(replace(options, tickers=()))
    patterns = tuple(map(ticker_pattern, options.tickers)) or ("*",)
    days = summarize_at_once(settings, patterns, within, partial(_map_in_spark, "summarize", settings))
    click.echo(json.dumps({"market_days": days}) if options.as_json else f"Summarized {days:,} days of markets.")
    return 0


def _parse_asset_queries(options: BatchOptions) -> list[AssetQuery]:
    if not options.assets or (options.include and len(options.assets) > 1):
        raise SettingsError("expected --asset for across, such as --asset BTC, and only one with --include")
    shared = {name: getattr(options, name) for name in ("quote", "depth_bps", "funding_period", "clock", "exclude")}
    queries = (AssetQuery.of(asset, include=parse_included(options.include), **shared) for asset in options.assets)
    allowed = tuple(map(ticker_pattern, options.tickers)) or ("*",)
    return list({query.asset: replace(query, allowed=allowed) for query in queries}.values())


def _run_verify_job(settings: JobSettings, options: BatchOptions) -> int:
    _, _, within = _parse_time_selection(replace(options, tickers=()))
    shards = plan_verify_shards(settings.tables(), [ticker_pattern(text) for text in options.tickers] or ["*"], within)
    job = VerifyJob(pin_tables(settings.tables()))
    verdicts = sorted(
        chain.from_iterable(_map_in_spark("verify", settings, job.run, shards)), key=lambda one: one.ticker
    )
    if (archives := open_archives(options.config)) is not None:
        with closing(archives):
            verdicts = list(map(RowWitnesses(settings.tables(), archives).with_row_checks, verdicts))
    if options.raw:
        verdicts = with_raw_messages(verdicts, options.raw, settings.tables())
    verdicts = decided(verdicts, stored_peers(open_pinned(job.tables), verdicts))
    if options.as_json:
        click.echo(json.dumps([one.as_json() for one in verdicts]))
    else:
        click.echo(format_verdict_summary(verdicts))
        _print_report({"verdicts": list(map(_verdict_row, verdicts))})
    if not verdicts:
        click.echo("Nothing is stored in this range; see `relay data list`.", err=options.as_json)
    if options.store:
        stored, outdated = job.store(verdicts, settings.tables())
        click.echo(f"Stored verdicts on whole, finished days: {stored:,}.", err=options.as_json)
        if outdated:
            click.echo(f"The rows of {outdated:,} more have changed meanwhile; run the job again.", err=True)
    return int(any(one.verdict == "differs" for one in verdicts))


def _verdict_row(day: VerifiedDay) -> dict[str, object]:
    return {
        "ticker": day.ticker,
        "kind": day.kind,
        "day": format_ns(day.span.start_ns)[:10],
        "verdict": day.verdict,
        "rows": day.rows,
        "digest": day.digest,
        "first_difference": next(iter(day.differences), None),
    }


def _mid_ticker(options: BatchOptions) -> str | None:
    if options.mid_of is None:
        return None
    if not options.markouts:
        raise SettingsError("expected --markout with --mid-of, got none; add one, such as --markout 1s")
    try:
        return str(parse_ticker(options.mid_of))
    except PeerError as error:
        raise SettingsError(f"--mid-of: {error}") from error


def _parse_bar_size_options(options: BatchOptions) -> tuple[BarMeasure, Decimal]:
    if options.by is None or options.size is None:
        raise SettingsError("expected --by and --size for trade-bars, such as --by value --size 1000000")
    return options.by, checked_size("--size", options.size, is_whole=options.by == "count")


def _write_shards(name: str, settings: JobSettings, plan: SeriesPlan, folder: str | None) -> list[dict[str, object]]:
    if not plan.shards:
        return []
    output = OutputFolder(folder, plan.store_properties)
    results = _map_in_spark(name, settings, partial(output.write_shard, plan.job), plan.shards)
    output.finish()
    return sum_counts_by_ticker(results)


def _map_in_spark[T, R](name: str, settings: JobSettings, task: Callable[[T], R], shards: Sequence[T]) -> list[R]:
    if not shards:
        return []
    with _spark_errors(name), ExitStack() as opened:
        session = open_session(settings, name=f"market-relay-{name}", is_batch=True)
        opened.callback(session.stop)
        spread = session.sparkContext.parallelize(shards, min(len(shards), PARTITIONS_MAX))
        return list(spread.map(task).collect())


def _report_files(report: _Report, options: BatchOptions, what: str, missing: Sequence[str]) -> None:
    if options.as_json:
        click.echo(json.dumps(report))
    else:
        _print_report(report)
    has_rows = any(report.values())
    if missing or not has_rows:
        text = f"No {what} of {', '.join(missing) or 'any ticker'} is stored in this range; see `relay data list`."
        click.echo(text, err=options.as_json)
    if has_rows:
        text = f"Wrote {options.output}." if options.output else "Nothing was written. Export with --output FOLDER."
        click.echo(text, err=options.as_json)


def _await_stored(store: ExclusiveBarPublisher, count: int, settings: JobSettings, *, is_json: bool) -> None:
    """Wait until the history job has stored the published bars."""
    if not count:
        click.echo("Nothing was stored: no bar is new or changed.", err=is_json)
        return
    click.echo("Waiting for the history job to store the bars.", err=True)
    timeout_s = settings.tick_bars_wait_seconds + _STORE_TIMEOUT_S
    if not store.wait_stored(timeout_s):
        raise RetryableError(
            f"the bars are in the log, but the history job has stored none for {timeout_s} s; "
            "check with `relay status` that it runs. It will store them without this command being repeated"
        )
    click.echo(f"Stored {_format_bar_count(count)}.", err=is_json)


@contextmanager
def _spark_errors(name: str) -> Iterator[None]:
    """Report a failure in Spark by its reason, without the JVM's stack."""
    try:
        with explain_jvm_crashes():
            yield
    except (Py4JJavaError, PySparkException) as error:
        text = error.java_exception.toString() if isinstance(error, Py4JJavaError) else str(error)
        reason = text.strip().partition("\n")[0]
        raise StorageError(f"{name} failed in Spark: {reason}") from error


def _parse_time_selection(options: BatchOptions) -> tuple[tuple[str, ...], int, Range]:
    """Return the tickers, a period of 0, and the time range from the options."""
    try:
        tickers = tuple(str(parse_ticker(ticker)) for ticker in options.tickers)
    except PeerError as error:
        raise SettingsError(str(error)) from error
    start_ns = _parse_time_option("--start", options.start, 0)
    end_ns = _parse_time_option("--end", options.end, TIME_NS_MAX)
    if options.last is not None:
        if options.start is not None:
            raise SettingsError("expected either --start or --last, got both; leave one out")
        until_ns = time.time_ns() if options.end is None else end_ns
        start_ns = max(0, until_ns - parse_span_ns(options.last, what="--last"))
    if start_ns >= end_ns:
        raise SettingsError(
            "expected --start before --end, within 1970 to 2099, "
            f"got {options.start or 'no start'} and {options.end or 'no end'}"
        )
    return tickers, 0, Range(start_ns, end_ns)


def _parse_bar_selection(options: BatchOptions) -> tuple[tuple[str, ...], int, Range]:
    """Return tickers, period and the buckets that start in the given range."""
    tickers, _, given = _parse_time_selection(options)
    return tickers, *bar_range(options.period, given, prefix="--")


def _parse_time_option(option: str, text: str | None, default: int) -> int:
    if text is None:
        return default
    if is_span(text):
        return parse_time_ns(text, what=option, now_ns=time.time_ns())
    try:
        moment = datetime.fromisoformat(text)
    except ValueError as error:
        raise SettingsError(f"expected {option} like 2024-03-01 or 2024-03-01T12:00:00Z, got {text!r}") from error
    micros = (moment.replace(tzinfo=moment.tzinfo or UTC) - stored_time(0)) // timedelta(microseconds=1)
    return min(max(micros * 1000, 0), TIME_NS_MAX)


def _new_output_folder_uri(output: str | None) -> str | None:
    if output is None or "://" in output:
        return output
    folder = Path(output).resolve()
    try:
        if folder.exists():
            raise SettingsError(f"expected a new folder for --output, but {output} exists; choose another name")
        # Check now that the folder can be created. Spark would fail only after it has computed every bar.
        tempfile.TemporaryDirectory(dir=next(parent for parent in folder.parents if parent.exists())).cleanup()
    except OSError as error:
        raise SettingsError(f"cannot create {output} for --output: {error.strerror}; choose another folder") from error
    return f"file://{folder}"


def _print_report(report: _Report) -> None:
    for title, rows in report.items():
        if rows:
            table = Table(*(name.replace("_", " ") for name in rows[0]), title=title)
            for row in rows:
                table.add_row(*map(_format_cell, row.values()))
            table_console().print(table)


def _report_notes(report: _Report, options: BatchOptions, tickers: Sequence[str]) -> Iterator[str]:
    rows = report["bars"] if "bars" in report else report["days"]
    missing = sorted(set(tickers) - {row["ticker"] for row in rows})
    if missing or not rows:
        yield (
            f"No finished bars of {', '.join(missing) or 'any ticker'} in this range. Check the names and times; "
            "ticks are stored only while a ticker is subscribed."
        )
    if any(day["not_fetched"] for day in report.get("days", ())):
        yield (
            "Some candles were not compared. If the exchange has this period, fetch them with `relay history` "
            "once they are ten minutes old."
        )
    if options.output:
        written_count = _count_bars_with_status(report, "new", "changed", "equal")
        yield f"Wrote {_format_bar_count(written_count)} to {options.output}."
    elif report.get("bars") and not options.store:
        yield "Nothing was written. Export the bars with --output FOLDER, or add them to the tables with --store."


def _count_bars_with_status(report: _Report, *statuses: str) -> int:
    return sum(row[status] for row in report["bars"] for status in statuses)


def _format_bar_count(count: int) -> str:
    return "1 bar" if count == 1 else f"{count:,} bars"


def _format_cell(value: object) -> Text:
    if isinstance(value, dict):
        return Text("\n".join(f"{name} {number}" for name, number in value.items()))
    return Text("" if value is None else str(value))
