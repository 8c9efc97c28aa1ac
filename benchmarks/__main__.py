"""``python -m benchmarks [NAME …]``: measure, write JSON, print a table."""

from __future__ import annotations

import importlib
from pathlib import Path

import click

from benchmarks.report import RESULTS

_PATHS = (
    "submit_ack",
    "fan_out",
    "keys",
    "churn",
    "tables.read_bars",
    "tables.stored",
    "tables.research",
    "tables.verify",
    "feeds.collector",
    "feeds.handover",
    "tables.archives",
    "server.aged",
    "tables.object_store",
    "tables.import_files",
    "web",
    "tables.history_latency",
    "tables.history_scale",
    "tables.beside_backfill",
    "server.first_up",
    "server.memory",
    "server.small",
    "feeds.live_parse",
    "feeds.live_latency",
    "feeds.capacity",
    "feeds.half_capacity",
    "feeds.mixed",
    "feeds.sinks",
    "feeds.books",
    "feeds.limits",
    "triggers",
    "spark_scaling",
    "accelerator.rings",
    "accelerator.codecs",
    "accelerator.udp",
    "accelerator.raft",
    "accelerator.log",
)
_MODULES = {path.rpartition(".")[2]: f"benchmarks.{path}" for path in _PATHS}
NAMES = tuple(_MODULES)


@click.command("benchmarks")
@click.argument("names", nargs=-1, type=click.Choice(NAMES))
@click.option("--quick", is_flag=True, help="A short smoke of each; its numbers mean little.")
@click.option(
    "--output", default=RESULTS, type=click.Path(path_type=Path, file_okay=False), help="Folder for the JSON files."
)
def command(names: tuple[str, ...], quick: bool, output: Path) -> None:
    """Measure the platform; without names all of it, one after another."""
    for name in names or NAMES:
        report = importlib.import_module(_MODULES[name]).run(quick=quick)
        path = report.save(quick=quick, folder=output)
        click.echo("\n".join(report.lines()))
        click.echo(f"  written: {path}")


if __name__ == "__main__":
    command(prog_name="python -m benchmarks")
