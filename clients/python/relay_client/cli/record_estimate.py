"""The estimate of disk use that ``relay record add`` prints."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from operator import methodcaller
from pathlib import Path

from rich.filesize import decimal

from relay.disk.usage import DiskState, disk_state
from relay.errors import RelayError
from relay.model.contracts import is_contract
from relay.model.periods import DAY_SECONDS, SECOND_NS, align_down_ns
from relay.model.ranges import Range
from relay.observability.hosts import is_loopback
from relay.protocol.recordings import BARS
from relay.tables.port import StoredSeries
from relay_client.client import Client
from relay_client.common.flow import run
from relay_client.engine.disk_estimate import BYTES_PER_TRADE, Estimate, EstimatedSeries, EstimateSource, estimates
from relay_client.values.recording import Recording

__all__ = ["estimate_lines"]

_RECENT_NS = 7 * DAY_SECONDS * SECOND_NS
_WAIT_S = 5
"""The timeout of each query for the estimate. After a timeout, the command continues without that figure."""
_DAYS_SHOWN_MAX = 3_650


def estimate_lines(client: Client, entries: Sequence[Recording], before: Sequence[Recording]) -> Iterator[str]:
    """Yield what recordings add to the tables each day, and how long the disk will last.

    Args:
        before: the recordings that were running already.
    """
    wanted = _recorded_series(entries)
    if not wanted:
        return
    now_s = time.time()
    failures: list[str] = []
    found = _estimate_growth(client, entries, wanted, int(now_s) * SECOND_NS, failures)
    yield from _growth_lines(wanted, found)
    if failures:
        yield f"  the estimate lacks {' and '.join(failures)}; try again with --dry-run"
    past_bytes = _estimate_backfill_bytes(entries, found, now_s)
    if past_bytes:
        yield f"the past adds up to {decimal(past_bytes)} once, for what has an estimate"
    disk = _local_disk(client, now_s)
    if disk is None:
        yield "how long the disk will last is unknown here; `relay status` on the relay's machine measures it"
        return
    running = _recorded_series(before)
    # If the disk's growth has been measured, add only the new series: the measurement includes the running ones.
    added = wanted if disk.growth_bytes_per_day is None else wanted - running
    is_whole = _is_well_estimated(added, found) and (disk.growth_bytes_per_day is not None or running <= wanted)
    daily_bytes = max(disk.growth_bytes_per_day or 0, 0) + _bytes_per_day(found, added)
    days_text = _format_days_until_full(disk.room_bytes - past_bytes, daily_bytes, is_whole)
    yield f"disk: room for {decimal(disk.room_bytes)}; {days_text}"
    other_bytes = min(disk.other_bytes_per_day, max(disk.growth_bytes_per_day or 0, 0))
    if other_bytes > daily_bytes / 10:
        yield f"  that includes {decimal(other_bytes)} a day which other programs write to this disk"
    if disk.budget is not None and disk.budget.is_set:
        left_bytes = disk.budget.limit_bytes - disk.budget.tables_bytes - past_bytes
        until_full = _format_days_until_full(left_bytes, daily_bytes - other_bytes, is_whole)
        yield f"budget: {decimal(disk.budget.limit_bytes)}; {until_full}"


def _recorded_series(entries: Iterable[Recording]) -> set[EstimatedSeries]:
    found = set()
    for entry in entries:
        found |= {EstimatedSeries(ticker, kind) for ticker in entry.tickers for kind in entry.kinds}
        found |= {EstimatedSeries(ticker, BARS, period) for ticker in entry.tickers for period in entry.periods}
    return found


def _estimate_growth(
    client: Client, entries: Sequence[Recording], wanted: Collection[EstimatedSeries], now_ns: int, failures: list[str]
) -> dict[EstimatedSeries, Estimate]:
    # Start at midnight, so that the inventory needs to read no rows.
    within = Range(align_down_ns(now_ns - _RECENT_NS, DAY_SECONDS), now_ns)
    name = entries[0].name if len(entries) == 1 else "*"
    stored: list[StoredSeries] = []
    try:
        for kind in sorted({kind for entry in entries for kind in entry.kinds}):
            read = methodcaller("inventory", name, kind=kind, since_ns=within.start_ns)
            stored += run(client._context.read(read, timeout_s=_WAIT_S), _WAIT_S)
    except RelayError as error:
        failures.append(f"what is stored ({error.code})")
    measured = estimates(wanted, stored, within, {})
    unmeasured = {one.ticker for one in wanted if one.kind in BYTES_PER_TRADE and one not in measured}
    return estimates(wanted, stored, within, _trades_per_day(client, unmeasured, failures))


def _trades_per_day(client: Client, tickers: Collection[str], failures: list[str]) -> dict[str, int]:
    counts: dict[str, int] = {}
    for exchange in sorted({ticker.rpartition(".")[2] for ticker in tickers}):
        try:
            day = client.statistics(exchange, contracts=any(map(is_contract, tickers)), timeout=_WAIT_S)
            counts |= {row.ticker: row.trades for row in day.rows if row.trades is not None}
        except RelayError as error:
            failures.append(f"the counts of trades at {exchange} ({error.code})")
    return counts


def _growth_lines(wanted: Collection[EstimatedSeries], found: Mapping[EstimatedSeries, Estimate]) -> Iterator[str]:
    if not found:
        total = "unknown"
    else:
        bound = "about" if _is_well_estimated(wanted, found) else "at least"
        total = f"{bound} {decimal(_bytes_per_day(found, wanted))} a day"
    yield f"growth of the tables: {total}"
    groups: dict[tuple[str, str], list[EstimatedSeries]] = {}
    for one in wanted:
        groups.setdefault((one.kind, found[one].basis if one in found else ""), []).append(one)
    for (kind, basis), members in sorted(groups.items()):
        count = len({one.ticker for one in members})
        what = f"{'bars' if kind == BARS else kind} of {count:,} {'market' if count == 1 else 'markets'}"
        if basis:
            yield f"  {what}: {decimal(_bytes_per_day(found, members))} a day, {basis}"
        else:
            yield f"  {what}: unknown until ten minutes are stored; docs/sizing.md has typical figures"


def _is_well_estimated(series: Iterable[EstimatedSeries], found: Mapping[EstimatedSeries, Estimate]) -> bool:
    """A guess is for the busiest markets, which have the fewest bytes for each trade, so it counts as a lower bound."""
    return all(one in found and found[one].basis is not EstimateSource.TYPICAL for one in series)


def _bytes_per_day(found: Mapping[EstimatedSeries, Estimate], series: Iterable[EstimatedSeries]) -> int:
    return sum(found[one].bytes_per_day for one in series if one in found)


def _estimate_backfill_bytes(
    entries: Iterable[Recording], found: Mapping[EstimatedSeries, Estimate], now_s: float
) -> int:
    total = 0.0
    for entry in entries:
        for series in _recorded_series([entry]):
            since = entry.since_of(series.kind, series.period_seconds)
            if since is not None:
                total += _bytes_per_day(found, [series]) * (now_s - since.timestamp()) / DAY_SECONDS
    return round(total)


def _format_days_until_full(room_bytes: int, daily_bytes: int, is_whole: bool) -> str:
    if daily_bytes <= 0:
        return "how long it will last is unknown"
    days = max(room_bytes, 0) / daily_bytes
    if days > _DAYS_SHOWN_MAX:
        return "it lasts over ten years" if is_whole else "how long it will last is unknown"
    length = "a day" if days < 1.5 else f"{days:,.0f} days"
    bound = "about" if is_whole and days >= 0.5 else "at most"
    return f"it lasts {bound} {length}, unless keep_days deletes rows"


def _local_disk(client: Client, now_s: float) -> DiskState | None:
    """Return the disk of the relay's data folder, if a platform runs in that folder on this machine."""
    if not is_loopback(client._context.settings.gateway_host):
        return None
    with suppress(RelayError, OSError):
        uri = client.probe(timeout=_WAIT_S).catalog_uri
        if uri.startswith("sqlite:///"):
            disk = disk_state(Path(uri.removeprefix("sqlite:///")).parent.parent, now_s)
            return None if disk.budget is None else disk
    return None
