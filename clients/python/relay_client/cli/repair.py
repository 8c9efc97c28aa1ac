"""``relay repair``: fetch bars again that were stored before the exchange had settled them."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import click

from relay.errors import RelayError, RetryableError
from relay.protocol.periods import format_period
from relay.protocol.times import format_ns
from relay_client.cli.options import connection_options, open_client

if TYPE_CHECKING:
    from relay.tables.port import PrematureRange
    from relay_client.client import Client

__all__ = ["command"]


@click.command("repair")
@click.option("--settling", metavar="DURATION", help="Judge all stored bars by this settling time, such as 15m.")
@click.option("--dry-run", is_flag=True, help="List the ranges without fetching them.")
@connection_options
def command(settling: str | None, timeout: int | None, *, dry_run: bool, **options: Any) -> None:
    """Find bars that were stored within the exchange's settling time, and fetch them again.

    By default this looks at bars stored by version 0.1.0, which applied no settling time. The manager repairs those
    by itself after an upgrade, at low priority.

    Exit codes: 0 done; 2 invalid arguments; 4 some ranges were not repaired, run it again.
    """
    changed = failed = 0
    with open_client(**options) as client:
        ranges = client.checks.premature(settling=settling, timeout=timeout)
        for one in ranges:
            span = f"{format_ns(one.span.start_ns)} to {format_ns(one.span.end_ns)}"
            line = f"{one.ticker} {format_period(one.period_seconds)} {span}"
            if not dry_run:
                count, problem = _repair(client, one, timeout)
                changed, failed = changed + count, failed + bool(problem)
                line += f": {problem or f'{count} rows changed'}"
            click.echo(line)
    click.echo(f"{len(ranges)} ranges were stored too early" + ("" if dry_run else f"; {changed} rows changed"))
    if failed:
        raise RetryableError(f"{failed} of {len(ranges)} ranges were not repaired; run the command again later")


def _repair(client: Client, one: PrematureRange, timeout: int | None) -> tuple[int, str]:
    """Return how many rows changed, and why the range is not repaired if it is not."""
    if one.settles_ns > time.time_ns():
        return 0, f"not settled until {format_ns(one.settles_ns)}"
    start_ns, end_ns = one.span.start_ns, one.span.end_ns
    try:
        bars = client.history(
            one.ticker, start=start_ns, end=end_ns, unit="ns", period=one.period_seconds, refresh=True, timeout=timeout
        )
    except RelayError as error:
        return 0, str(error)
    return bars.rows_changed, bars.warning
