"""``relay job NAME…``: runs Spark jobs."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

__all__ = ["command"]

_BATCH_JOBS = (
    "rebuild-bars",
    "audit",
    "verify",
    "book-bars",
    "sample-books",
    "join-quotes",
    "trade-bars",
    "across",
    "summarize",
)
_STANDALONE_JOBS = (*_BATCH_JOBS, "class-archive", "archive")
"""The jobs that cannot be combined with others. ``archive`` is the released name of ``class-archive``."""
_NAMES = ["history", "ticks", "bars", "triggers", "maintenance", *_STANDALONE_JOBS]
_JOBS_BY_OPTION = {
    **dict.fromkeys(("once", "dry_run"), ("maintenance",)),
    **dict.fromkeys(("tickers", "start", "end", "last", "as_json"), _BATCH_JOBS),
    "every": ("sample-books", "across"),
    "depth": ("sample-books",),
    **dict.fromkeys(("assets", "quote", "depth_bps", "funding_period", "clock", "include", "exclude"), ("across",)),
    "period": ("rebuild-bars", "audit", "book-bars"),
    "output": tuple(name for name in _BATCH_JOBS if name not in ("audit", "verify", "summarize")),
    **dict.fromkeys(("markouts", "mid_of"), ("join-quotes",)),
    **dict.fromkeys(("by", "size"), ("trade-bars",)),
    "store": ("rebuild-bars", "verify"),
    "raw": ("verify",),
    "limit": ("audit",),
}


@click.command("job")
@click.argument("names", metavar="NAME...", nargs=-1, required=True, type=click.Choice(_NAMES))
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [job]).")
@click.option("--data", type=click.Path(path_type=Path), help="Use the settings that `relay up` wrote to this folder.")
@click.option("--master", help="Spark master, such as local[2] or spark://HOST:7077.")
@click.option("--log-level", default="INFO", type=click.Choice(["DEBUG", "INFO", "WARNING", "ERROR"]))
@click.option("--standby", is_flag=True, help="Run only while holding the manager's lease; give it to every driver.")
@click.option("--once", is_flag=True, help="maintenance: run once and exit.")
@click.option("--dry-run", is_flag=True, help="maintenance: print what would be done and exit.")
@click.option(
    "--ticker",
    "tickers",
    multiple=True,
    help="Batch jobs: only this ticker, pattern or asset; may be repeated.",
)
@click.option("--period", default="1m", show_default=True, help="Batch jobs: the period of the bars.")
@click.option("--start", help="Batch jobs: rows or bars from this ISO time (UTC unless it has a zone).")
@click.option("--end", help="Batch jobs: rows or bars that start before this time.")
@click.option("--last", metavar="SPAN", help="Batch jobs: instead of --start: 15m, 1h, 7d before the end.")
@click.option("--json", "as_json", is_flag=True, help="Batch jobs: print the report as JSON.")
@click.option("--output", metavar="FOLDER", help="Batch jobs that make rows: export to a new folder of Parquet files.")
@click.option("--every", help="sample-books, across: the interval, such as 100ms. [default: 1s; 1m for across]")
@click.option("--asset", "assets", multiple=True, help="across: such as PEPE; may be repeated.")
@click.option("--quote", help="across: convert prices to this currency.")
@click.option("--depth-bps", type=int, multiple=True, help="across: add the depth within so many basis points.")
@click.option("--funding-period", default="8h", show_default=True, help="across: the time that rates are for.")
@click.option("--clock", type=click.Choice(["exchange", "receipt"]), default="exchange", help="across: the clock.")
@click.option("--include", multiple=True, metavar="TICKER=COINS", help="across: count this market.")
@click.option("--exclude", multiple=True, metavar="PATTERN", help="across: leave these markets out.")
@click.option("--depth", default=10, show_default=True, type=click.IntRange(1, 1_000), help="sample-books: levels.")
@click.option(
    "--markout",
    "markouts",
    multiple=True,
    help="join-quotes: add the mid price so long after each trade, such as 1s; may be repeated.",
)
@click.option("--mid-of", metavar="TICKER", help="join-quotes: take the markouts from this market's mid price.")
@click.option("--by", type=click.Choice(["count", "amount", "value"]), help="trade-bars: what --size measures.")
@click.option("--size", metavar="NUMBER", help="trade-bars: the size at which a bar closes.")
@click.option(
    "--store",
    is_flag=True,
    help="rebuild-bars: store new and changed bars; the bars job must be stopped. verify: store the verdicts.",
)
@click.option(
    "--raw",
    metavar="FOLDER",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    help="verify: also compare with the raw messages in this folder, such as .data/ingestor/raw.",
)
@click.option(
    "--limit", default=100, show_default=True, type=click.IntRange(1, 100_000), help="audit: disagreements to list."
)
@click.option("--parent-pid", type=int, help="Exit when this parent process has died.")
def command(
    names: tuple[str, ...],
    config: Path | None,
    data: Path | None,
    master: str | None,
    log_level: str,
    standby: bool,
    once: bool,
    dry_run: bool,
    parent_pid: int | None,
    **batch_options: Any,
) -> None:
    """Run one Spark job, or several stream jobs in one driver.

    \b
    history       store fetched bars, bars made from ticks, and markets
    ticks         store ticks and gaps
    bars          make running and final bars from live ticks
    triggers      match the registered triggers against live ticks
    maintenance   compact files, expire snapshots, remove orphans; needs no Spark
    rebuild-bars  batch job: make bars of any period from the stored ticks
    verify        batch job: `relay verify` for long ranges
    audit         batch job: compare bars made from ticks with the exchange's candles
    book-bars     batch job: mid price, spread and depth of stored books, by period
    sample-books  batch job: the best levels of stored books at regular times
    join-quotes   batch job: each stored trade with the quote before it, and markouts
    trade-bars    batch job: bars by count, amount or value of the stored trades
    across        batch job: `relay across` for long ranges
    summarize     batch job: make the minute summaries at once, which maintenance makes gradually
    class-archive write the Java class archive that speeds up later starts

    Batch jobs use the data folder .data unless other settings are given. For spark-submit, see docs/deployment.md.

    Exit codes: 0 done or stopped, 1 a job keeps failing or audit or verify found differences, 2 wrong settings.
    """
    from relay.config import load_settings
    from relay.observability import configure_logging, end_group, is_orphaned, watch_parent
    from relay.observability.footprint import keep_pandas_out
    from relay.observability.garbage import gc_paused_for_imports, reduce_gc_frequency
    from spark_jobs.runtime.data_folder import platform_config_path
    from spark_jobs.runtime.settings import JobSettings
    from spark_jobs.runtime.standby import run_with_lease

    names = tuple(dict.fromkeys(names))
    _check_usage(names)
    if standby and (names[0] in _STANDALONE_JOBS or once or dry_run):
        raise click.UsageError("--standby is for jobs that keep running")
    configure_logging(process=f"job-{'-'.join(names)}", level=log_level)
    config = config or platform_config_path(data, is_batch=names[0] in _BATCH_JOBS or dry_run)
    settings = load_settings(JobSettings, overrides={"master": master}, config_file=config)
    stopping = threading.Event()
    watch_parent(parent_pid, end_group if names[0] in _STANDALONE_JOBS else stopping.set)
    if names[0] in _BATCH_JOBS:
        from spark_jobs.batch.command import BatchOptions, run_batch_job

        if batch_options["every"] is None:
            batch_options["every"] = "1m" if names[0] == "across" else "1s"
        raise SystemExit(run_batch_job(names[0], settings, BatchOptions(**batch_options, config=config)))
    if names[0] in ("class-archive", "archive"):
        from spark_jobs.runtime.class_archive import write_archive

        if parent_pid is not None:
            # Lower the CPU priority in favor of the platform. On Linux, the thread watching the parent is unaffected.
            os.nice(19)
        raise SystemExit(write_archive(settings))

    def run(work: Callable[[], int]) -> int:
        return run_with_lease(settings, names, work, stopping=stopping) if standby else work()

    if names == ("maintenance",):
        from spark_jobs.maintenance_service import maintain_once, print_plan, run_maintenance_loop

        if dry_run:
            raise SystemExit(print_plan(settings, report=click.echo))
        raise SystemExit(run(lambda: (maintain_once if once else run_maintenance_loop)(settings, stopping=stopping)))
    with gc_paused_for_imports():
        keep_pandas_out()
        from spark_jobs.run import run_jobs

    # A full collection would otherwise visit every object of the imported libraries.
    reduce_gc_frequency()
    code = run(lambda: run_jobs(settings, names, stopping=stopping))
    if is_orphaned(parent_pid):
        # End the process group, because the JVM may be waiting for a Kafka that died with the parent.
        end_group()
    raise SystemExit(code)


def _check_usage(names: tuple[str, ...]) -> None:
    context = click.get_current_context()
    for name in names:
        if name in _STANDALONE_JOBS and len(names) > 1:
            raise click.UsageError(f"expected {name} by itself: it exits when it is done")
    for option in context.command.params:
        jobs = _JOBS_BY_OPTION.get(str(option.name), names)
        if context.get_parameter_source(str(option.name)) is ParameterSource.COMMANDLINE and set(names) - set(jobs):
            raise click.UsageError(f"expected {option.opts[0]} only with {' or '.join(jobs)} by itself")
