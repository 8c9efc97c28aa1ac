"""Finds each ticker's newest recorded trade in ``market.ticks``."""

from __future__ import annotations

import pyarrow as pa
from pyiceberg.conversions import from_bytes
from pyiceberg.expressions import And
from pyiceberg.expressions.parser import parse
from pyiceberg.table import Table
from pyiceberg.types import LongType

from relay.model.periods import DAY_NS
from relay.tables.catalog import storage_errors
from relay.tables.commits.manifests import WindowScheme
from relay.tables.commits.scan_cache import head_manifests, plan_files
from relay.tables.filters import stored_time

__all__ = ["newest_live_ns", "newest_ticks"]

_LOGGED = parse("log_partition >= 0")


def newest_live_ns(table: Table) -> int:
    """Return the time of the newest trade that came through the event log, from the files' statistics; 0 if none."""
    field = table.schema().find_field("time_ns").field_id
    calendars = {spec_id: WindowScheme.of(spec) for spec_id, spec in table.specs().items()}
    newest_ns = 0
    with storage_errors("reading market.ticks"):
        ends = {
            one: calendars[one.partition_spec_id].manifest_days_or_months(one).stop * DAY_NS
            for one in head_manifests(table)
        }
        for manifest in sorted(ends, key=ends.__getitem__, reverse=True):
            if ends[manifest] <= newest_ns:
                break
            bounds = [task.file.upper_bounds.get(field) for task in plan_files(table.scan(_LOGGED), [manifest])]
            newest_ns = max([newest_ns, *(int(from_bytes(LongType(), one)) for one in bounds if one is not None)])
    return newest_ns


def newest_ticks(table: Table, *, since_ns: int) -> dict[str, tuple[int, int]]:
    """Return the highest id and the latest time of each ticker that was recorded live since a time."""
    recent = And(parse(f"time >= '{stored_time(max(since_ns, 0)).isoformat()}'"), _LOGGED)
    newest: dict[str, tuple[int, int]] = {}
    with storage_errors("reading market.ticks"):
        for batch in table.scan(recent, ("ticker", "trade_number", "time_ns")).to_arrow_batch_reader():
            highest = pa.table(batch).group_by("ticker").aggregate([("trade_number", "max"), ("time_ns", "max")])
            for row in highest.to_pylist():
                found = row["trade_number_max"], row["time_ns_max"]
                newest[row["ticker"]] = max(found, newest.get(row["ticker"], found))
    return newest
