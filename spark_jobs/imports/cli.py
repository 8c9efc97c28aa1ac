"""``relay import``."""

from __future__ import annotations

import json
import signal
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import click

from relay.errors import PeerError, SettingsError
from relay.files.captures import CaptureOptions, is_capture
from relay.files.options import ReadOptions, read_options
from relay.protocol.tickers import parse_ticker

__all__ = ["command"]

_SPARK_FROM_ROWS = 1_000_000


@click.command("import")
@click.argument("files", metavar="FILE...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option("--ticker", help="The market that the files hold, such as BTC/USDT.BINANCE. A capture names its own.")
@click.option("--dry-run", is_flag=True, help="Check the files and show layout, range and first rows; store nothing.")
@click.option("--json", "as_json", is_flag=True, help="Print the report as JSON.")
@click.option("--replace", is_flag=True, help="Overwrite stored rows that differ from the files.")
@click.option("--complete", is_flag=True, help="State that no bar or trade is missing inside a file.")
@click.option("--undo", is_flag=True, help="Delete the bars and trades that came from files of these names.")
@click.option("--yes", is_flag=True, help="With --undo, do not ask.")
@click.option("--skip-off-grid", is_flag=True, help="Skip bars that do not start on their period's UTC grid.")
@click.option("--skip-bad-rows", is_flag=True, help="Skip rows that cannot be stored; their time stays uncovered.")
@read_options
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
    undo: bool,
    yes: bool,
    **options: Any,
) -> None:
    """Store files of bars, trades, books or quotes, all or nothing. The platform may be running or stopped.

    Reads CSV, TSV, JSON, JSON Lines, Parquet and Feather, also in gzip or zip, and .xlsx. Also reads Tardis's files of
    books and quotes, and captures of exchange traffic. Importing twice changes nothing.

    Exit codes: 0 done, 2 a file or an option is invalid, 4 try again.
    """
    if undo:
        from spark_jobs.deletion.cli import undo_import

        for file in files:
            undo_import(file, ticker, data, config, dry_run=dry_run, yes=yes)
        return
    capture = CaptureOptions(*map(options.pop, CaptureOptions._fields))
    is_of_books = _is_of_books(files, ticker, capture)
    from relay.config import load_settings
    from spark_jobs.deletion.cli import finish_deletions
    from spark_jobs.imports.books import BooksReport, BooksRequest, import_books
    from spark_jobs.imports.job import ImportRequest, run_import
    from spark_jobs.imports.report import ImportReport
    from spark_jobs.imports.runners import ChunkRunner, run_here, run_on_executors, spark_output_hidden
    from spark_jobs.runtime.data_folder import written_config
    from spark_jobs.runtime.settings import JobSettings

    settings = (
        None if dry_run else load_settings(JobSettings, config_file=config or written_config(data, is_batch=True))
    )
    with ExitStack() as stack:
        stack.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))

        def runner_for(rows: int) -> ChunkRunner:
            if settings is None or not (rows >= _SPARK_FROM_ROWS if spark is None else spark):
                return run_here
            from spark_jobs.runtime.session import open_session

            # The job needs none of Iceberg's jars, and Spark prints a stack trace for an extension that is missing.
            plain = {"spark_properties": {"spark.sql.extensions": "", **settings.spark_properties}}
            with spark_output_hidden():
                session = open_session(settings.model_copy(update=plain), name="market-relay-import")
            stack.callback(session.stop)
            return partial(run_on_executors, session)

        try:
            tables, reading = settings.tables() if settings else None, ReadOptions.take(options)
            if tables is not None:
                finish_deletions(tables)
            parsed = None if ticker is None else parse_ticker(ticker)
            report: BooksReport | ImportReport
            if parsed is None or is_of_books:
                report = import_books(BooksRequest(files, parsed, reading.symbol, capture, options["replace"]), tables)
            else:
                report = run_import(ImportRequest(files, parsed, reading, **options), tables, runner_for)
        except PeerError as error:
            raise SettingsError(str(error), code=error.code) from error
    click.echo(json.dumps(report.as_json()) if as_json else "\n".join(report.lines()))


def _is_of_books(files: tuple[Path, ...], ticker: str | None, capture: CaptureOptions) -> bool:
    """Return whether the files are captures, or Tardis's books or quotes."""
    from relay.files.tardis_books import tardis_layout

    kinds = {
        "captures" if is_capture(one) and (one.exists() or not ticker) else tardis_layout(one) and "books"
        for one in files
    }
    if len(kinds) > 1:
        raise click.UsageError("import captures, Tardis's books and quotes, and other files separately")
    if kinds == {"captures"}:
        if ticker is not None:
            raise click.UsageError("a capture names its own tickers; leave --ticker out")
    elif ticker is None:
        raise click.UsageError("Missing option '--ticker'.")
    elif capture != CaptureOptions():
        raise click.UsageError("--depth, --price-decimals and --amount-decimals are for captures")
    return kinds != {""}
