"""``relay import``."""

from __future__ import annotations

import io
import json
import signal
from contextlib import ExitStack, redirect_stderr
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.access.redaction import escape_control_codes
from relay.errors import PeerError, SettingsError
from relay.files.captures import CaptureOptions, is_capture
from relay.files.options import ReadOptions, add_read_options
from relay.model.kinds.registry import TICK
from relay.model.tickers import check_ticker_pattern, parse_ticker
from relay.protocol.recordings import BARS
from spark_jobs.imports.raw_cli import RawOptions, run_raw

if TYPE_CHECKING:
    from relay.tables import TableSettings
    from spark_jobs.imports.fill.report import FillOutcome
    from spark_jobs.imports.report import ImportOutcome
    from spark_jobs.imports.request import ImportRequest

__all__ = ["command"]

_SPARK_FROM_ROWS = 1_000_000


@click.command("import")
@click.argument("files", metavar="FILE...", nargs=-1, type=click.Path(path_type=Path))
@click.option("--ticker", help="The market that the files hold, such as BTC/USDT.BINANCE. A capture names its own.")
@click.option("--dry-run", is_flag=True, help="Check the files and show layout, range and first rows; store nothing.")
@click.option("--json", "as_json", is_flag=True, help="Print the report as JSON.")
@click.option("--replace", is_flag=True, help="Overwrite stored rows that differ from the files.")
@click.option("--fill", is_flag=True, help="Store only what falls into missing time. FILE may be a backup's folder.")
@click.option("--complete", is_flag=True, help="State that no row is missing inside a file.")
@click.option("--undo", is_flag=True, help="Delete the rows that came from these files.")
@click.option("--yes", is_flag=True, help="With --undo, do not ask.")
@click.option("--skip-off-grid", is_flag=True, help="Skip bars that do not start on their period's UTC grid.")
@click.option("--skip-bad-rows", is_flag=True, help="Skip rows that cannot be stored; their time stays uncovered.")
@click.option("--accept-doubts", is_flag=True, help="Import files that seem to be of another market or unit.")
@click.option("--raw", metavar="TICKER", help="In place of files, parse this market's kept raw messages again.")
@click.option("--start", help="With --raw: from this date or time on.")
@click.option("--end", help="With --raw: up to this date or time.  [default: now]")
@click.option("--last", metavar="SPAN", help="With --raw: instead of --start: 15m, 1h, 7d before the end.")
@click.option(
    "--correct",
    metavar="CORRECTION",
    multiple=True,
    help="With --raw: parse with this correction, or with 'none', in place of those that were in use. Can be repeated.",
)
@click.option("--output", type=click.Path(path_type=Path), help="With --raw: only write a capture, to this new file.")
@click.option(
    "--raw-folder",
    type=click.Path(path_type=Path),
    envvar="RELAY_INGESTOR_RAW_PATH",
    help="With --raw: where the messages are.  [default: RELAY_INGESTOR_RAW_PATH, or ingestor/raw in the data folder]",
)
@add_read_options
@click.option("--depth", type=click.IntRange(1, 500_000), help="Captures: the depth at which books were subscribed.")
@click.option("--price-decimals", type=click.IntRange(0, 18), help="Captures: the precision of prices in checksums.")
@click.option("--amount-decimals", type=click.IntRange(0, 18), help="Captures: the precision of amounts in checksums.")
@click.option(
    "--spark/--no-spark", default=None, help=f"Write on Spark's executors.  [default: from {_SPARK_FROM_ROWS:,} rows]"
)
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of `relay up`.  [default: .data]")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [job]).")
def command(
    files: tuple[Path, ...],
    ticker: str | None,
    data: Path | None,
    config: Path | None,
    *,
    dry_run: bool,
    as_json: bool,
    spark: bool | None,
    fill: bool,
    undo: bool,
    yes: bool,
    **options: Any,
) -> None:
    """Store files of bars, trades or any other data kind, all or nothing. The platform may be running or stopped.

    Reads CSV, TSV, JSON, JSON Lines, Parquet and Feather, also in gzip or zip, and .xlsx. Columns, values and name show
    what a file holds. Also reads captures of exchange traffic. Importing twice changes nothing.

    With --fill, stored rows never change, and the report says where the source disagrees with them. Of a backup, it
    takes every ticker and kind unless --ticker, which may be a pattern, or --kind says otherwise.

    With --raw, today's adapters parse what the ingestors received from --start to --end, for --fill or --replace.

    Exit codes: 0 done, 2 a file or an option is invalid, 4 try again.
    """
    capture = CaptureOptions(*map(options.pop, CaptureOptions._fields))
    raw = RawOptions(*map(options.pop, RawOptions._fields))
    reading = ReadOptions.take(options)
    from spark_jobs.imports.request import ImportRequest

    request = ImportRequest(files, None, reading, capture=capture, **options)
    raw.check(files, {"--ticker": ticker, "--undo": undo, "--yes": yes, "--spark": spark})
    if raw.raw is not None:
        run_raw(raw, request, data, config, is_fill=fill, is_dry_run=dry_run, as_json=as_json)
        return
    if undo:
        _undo_import(request, ticker, data, config, dry_run=dry_run, yes=yes)
        return
    if fill and (request.replace or spark):
        raise click.UsageError("--fill changes no stored row and runs in this process; leave --replace and --spark out")
    if not _is_fill_from_backups(request, is_fill=fill):
        _check_captures(files, ticker, capture)
    if yes:
        _warn("ignored --yes, which has an effect only with --undo")
    outcome = _import(request, ticker, data, config, dry_run=dry_run, spark=spark, fill=fill)
    for warning in outcome.warnings:
        _warn(warning)
    click.echo(json.dumps(outcome.as_json()) if as_json else escape_control_codes("\n".join(outcome.lines())))


def _import(
    request: ImportRequest,
    ticker: str | None,
    data: Path | None,
    config: Path | None,
    *,
    dry_run: bool,
    spark: bool | None,
    fill: bool,
) -> ImportOutcome | FillOutcome:
    from relay.config import load_settings
    from spark_jobs.imports.job import import_files
    from spark_jobs.imports.runners import ChunkRunner, run_in_process, run_on_executors, spark_output_hidden
    from spark_jobs.imports.target import target_tables
    from spark_jobs.runtime.data_folder import platform_config_path
    from spark_jobs.runtime.settings import JobSettings
    from spark_jobs.upkeep.deletion.cli import finish_deletions

    settings = None
    if fill or not dry_run:
        settings = load_settings(JobSettings, config_file=config or platform_config_path(data, is_batch=True))
    with ExitStack() as stack:
        stack.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))

        def runner_for(rows: int) -> ChunkRunner:
            if settings is None or not (rows >= _SPARK_FROM_ROWS if spark is None else spark):
                return run_in_process
            from spark_jobs.runtime.session import explain_jvm_crashes, open_session

            # Turn SQL extensions off: the import needs no Iceberg jar, and a missing extension prints a stack trace.
            plain = {"spark_properties": {"spark.sql.extensions": "", **settings.spark_properties}}
            with spark_output_hidden():
                session = open_session(settings.model_copy(update=plain), name="market-relay-import")
            stack.enter_context(explain_jvm_crashes())
            stack.callback(session.stop)
            return partial(run_on_executors, session)

        try:
            tables = target_tables(settings, config) if settings else None
            if tables is not None and not dry_run:
                finish_deletions(tables)
            if tables is not None and fill:
                return _run_fill(request, ticker, tables, dry_run=dry_run)
            known = tables or _tables_if_any(data, config)
            return import_files(_with_ticker(request, ticker), tables, runner_for, known=known)
        except PeerError as error:
            raise SettingsError(str(error), code=error.code) from error


def _tables_if_any(data: Path | None, config: Path | None) -> TableSettings | None:
    """Return the settings of the tables that a dry run compares with, or None if this machine has no tables."""
    from relay.config import load_settings
    from spark_jobs.imports.target import target_tables
    from spark_jobs.runtime.data_folder import platform_config_path
    from spark_jobs.runtime.settings import JobSettings

    try:
        # Hide the message that names the data folder, because a dry run changes nothing there.
        with redirect_stderr(io.StringIO()):
            config = config or platform_config_path(data, is_batch=True)
        return target_tables(load_settings(JobSettings, config_file=config), config)
    except SettingsError:
        return None


def _with_ticker(request: ImportRequest, ticker: str | None) -> ImportRequest:
    return replace(request, ticker=None if ticker is None else parse_ticker(ticker))


def _is_fill_from_backups(request: ImportRequest, *, is_fill: bool) -> bool:
    are_folders = {path.is_dir() for path in request.paths}
    if is_fill and len(are_folders) > 1:
        raise click.UsageError("fill from backups and from files separately")
    if not is_fill and (request.paths[0] / "lake").is_dir():
        raise click.UsageError(f"{request.paths[0]} is a backup or a data folder; pass --fill to take rows from it")
    return is_fill and are_folders == {True}


def _run_fill(request: ImportRequest, ticker: str | None, tables: TableSettings, *, dry_run: bool) -> FillOutcome:
    from relay.files.detection import stated_kind
    from spark_jobs.imports.fill.job import fill_from_backups, fill_from_files
    from spark_jobs.imports.request import format_cli_flags

    if not _is_fill_from_backups(request, is_fill=True):
        return fill_from_files(_with_ticker(request, ticker), tables, is_dry_run=dry_run)
    unused = [name for name in request.given() if name != "kind"]
    unused += [name for name, value in request.capture._asdict().items() if value is not None]
    if unused:
        raise SettingsError(f"expected options that apply to a backup, got {format_cli_flags(unused)}; leave that out")
    kind = stated_kind(request.options)
    kind = {"bars": BARS, "trades": TICK.name}.get(kind, kind)
    return fill_from_backups(request.paths, check_ticker_pattern(ticker or "*"), kind, tables, is_dry_run=dry_run)


def _undo_import(
    request: ImportRequest, ticker: str | None, data: Path | None, config: Path | None, *, dry_run: bool, yes: bool
) -> None:
    from relay.files.detection import stated_kind
    from spark_jobs.imports.namesakes import choose_undone_file
    from spark_jobs.imports.request import format_cli_flags
    from spark_jobs.upkeep.deletion.cli import undo_import

    unused = [name for name in request.given() if name != "kind"] + (["replace"] if request.replace else [])
    unused += [name for name, value in request.capture._asdict().items() if value is not None]
    if unused:
        _warn(f"ignored {format_cli_flags(unused)}, which has no effect on --undo")
    kind = stated_kind(request.options) if request.options.kind else ""
    for file in request.paths:
        undo_import(file, ticker, data, config, choose=choose_undone_file, dry_run=dry_run, yes=yes, kind=kind)


def _warn(text: str) -> None:
    click.echo(f"warning: {text}", err=True)


def _check_captures(files: tuple[Path, ...], ticker: str | None, capture: CaptureOptions) -> None:
    are_captures = {is_capture(one) and (one.exists() or not ticker) for one in files}
    if len(are_captures) > 1:
        raise click.UsageError("import captures and other files separately")
    if are_captures == {True}:
        if ticker is not None:
            raise click.UsageError("a capture names its own tickers; leave --ticker out")
    elif ticker is None:
        raise click.UsageError("Missing option '--ticker'.")
    elif capture != CaptureOptions():
        raise click.UsageError("--depth, --price-decimals and --amount-decimals are for captures")
