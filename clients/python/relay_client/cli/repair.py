"""``relay repair``: fetch bars again that were stored before they had settled, or as empty without evidence."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import click

from relay.errors import RelayError, RetryableError
from relay.model.periods import SECOND_NS, format_period
from relay.model.times import format_ns
from relay_client.cli.options import connection_options, open_client

if TYPE_CHECKING:
    from relay.tables.port import PrematureRange
    from relay_client.client import Client

__all__ = ["command"]

_BARS_MAX = 500_000
"""The most bars to repair in one call, which holds the old and the new bars in memory."""


@click.command("repair")
@click.option("--settling", metavar="DURATION", help="Judge all stored bars by this settling time, such as 15m.")
@click.option("--dry-run", is_flag=True, help="List the ranges without fetching them.")
@connection_options
def command(settling: str | None, timeout: int | None, *, dry_run: bool, **options: Any) -> None:
    """Find ranges that were stored too early, or as empty without evidence, and fetch them again.

    Version 0.1.0 applied no settling time; the manager also repairs those bars by itself, at low priority. Versions
    before 0.3.0 stored time after an exchange's newest bar as empty, and through ccxt also time before its oldest.
    Ranges that the exchange cannot prove empty become missing.

    Exit codes: 0 done; 2 invalid arguments; 4 some ranges were not repaired, run it again.
    """
    changed = failed = 0
    with open_client(**options) as client:
        ranges = client.checks.premature(settling=settling, timeout=timeout)
        unproven = client.checks.unproven(timeout=timeout)
        for one in (*ranges, *unproven):
            span = f"{format_ns(one.span.start_ns)} to {format_ns(one.span.end_ns)}"
            line = f"{one.ticker} {format_period(one.period_seconds)} {span}"
            if not dry_run:
                count, is_done, text = _repair(client, one, timeout)
                changed = changed + count
                failed = failed + (not is_done)
                line += f": {text}"
            click.echo(line)
    click.echo(f"{len(unproven)} ranges were stored as empty without evidence")
    click.echo(f"{len(ranges)} ranges were stored too early" + ("" if dry_run else f"; {changed} rows changed"))
    if failed:
        raise RetryableError(
            f"{failed} of {len(ranges) + len(unproven)} ranges were not repaired; run the command again later"
        )


def _repair(client: Client, one: PrematureRange, timeout: int | None) -> tuple[int, bool, str]:
    """Return how many rows changed, whether the range is repaired, and what to tell the user."""
    if one.settles_ns > time.time_ns():
        return 0, False, f"not settled until {format_ns(one.settles_ns)}"
    changed = 0
    warnings = []
    step_ns = _BARS_MAX * one.period_seconds * SECOND_NS
    for start_ns in range(one.span.start_ns, one.span.end_ns, step_ns):
        end_ns = min(start_ns + step_ns, one.span.end_ns)
        try:
            bars = client.history(
                one.ticker,
                start=start_ns,
                end=end_ns,
                unit="ns",
                period=one.period_seconds,
                refresh=True,
                timeout=timeout,
            )
        except RelayError as error:
            return changed, False, str(error)
        # A warning with missing ranges is no failure: time that was stored as empty is now correctly missing.
        if bars.warning and not bars.missing:
            return changed + bars.rows_changed, False, bars.warning
        changed += bars.rows_changed
        warnings += [f"now missing: {bars.warning}"] if bars.warning else []
    return changed, True, "; ".join([f"{changed} rows changed", *warnings[:1]])
