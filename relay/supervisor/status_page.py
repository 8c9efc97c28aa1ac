"""What ``relay status`` shows of a running platform: its processes, and the progress of the streaming queries."""

from __future__ import annotations

import urllib.error
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path
from typing import Any

import psutil
from rich.filesize import decimal
from rich.markup import escape
from rich.table import Table

from relay.access.redaction import escape_control_codes
from relay.disk.usage import LOG_FOLDERS, DiskState
from relay.model.periods import DAY_NS, format_duration
from relay.model.times import format_ns
from relay.observability.memory import tree_memory_bytes
from relay.supervisor.children import get_json
from relay.supervisor.feed_tables import count_failing_feeds, recordings_table, tickers_table
from relay.supervisor.part import part_title

__all__ = [
    "describe_part",
    "describe_parts",
    "disk_lines",
    "is_working",
    "part_warnings",
    "query_errors",
    "recent_crash_lines",
    "status_tables",
    "verdict",
]

_STATUS_FIELDS = (
    "queries",
    "spark_ui",
    "tickers",
    "cluster",
    "warnings",
    "failing_recordings",
    "log_failure",
    "missing_market_lists",
    "outdated_market_lists",
)
_NO_STATUS_PAGE = (403, 404)
"""HTTP statuses that mean that a process has no status page, like the simulation and the web server.

Behind a proxy, the web server answers 403 to all but its health check.
"""
_FOLDERS_SHOWN = 4
_DEATH_SHOWN_NS = DAY_NS
_CONTENTS = {
    "lake": "tables",
    "ingestor": "raw messages and spills",
    **dict.fromkeys(LOG_FOLDERS.values(), "event log"),
}
_ANSWER_WAIT_S = 15
"""The timeout of status requests. A healthy process can take seconds to answer on a busy machine."""


def describe_parts(parts: Iterable[Mapping[str, Any]], token: str = "") -> list[dict[str, Any]]:
    """Fetch the processes' status concurrently, so that the timeouts of unresponsive ones do not add up."""
    with ThreadPoolExecutor(32) as pool:
        return list(pool.map(lambda part: describe_part(part, token), parts))


def describe_part(part: Mapping[str, Any], token: str = "") -> dict[str, Any]:
    """Return a process's health, memory, restarts and log; and its streaming queries or live tickers.

    Args:
        part: the process's entry in the supervisor's state file.
        token: the token for the status page, if the platform has keys.
    """
    described = {name: part[name] for name in ("name", "pid", "deaths", "log")}
    if death := part.get("last_death"):
        described["last_death"] = death
    described["health"] = _probe_health(part)
    described["memory_bytes"] = tree_memory_bytes(part["pid"])
    if described["health"] not in ("ready", "not ready"):
        return described
    status = _fetch_status(part["ready_url"], token, _ANSWER_WAIT_S)
    if isinstance(status, str):
        # An unreadable status page is unhealthy, because it may hide failing feeds and recordings.
        return described | {"health": status}
    described |= {name: status[name] for name in _STATUS_FIELDS if status.get(name)}
    if any(query.get("error") for query in status.get("queries", {}).values()):
        described["health"] = "not ready"
    return described


def status_tables(parts: Sequence[Mapping[str, Any]], *, shows_all: bool) -> list[Table]:
    """Return the non-empty status tables. They list only problems, unless ``shows_all`` is set."""
    tables = (
        _parts_table(parts, shows_all=shows_all),
        _managers_table(parts) if shows_all else None,
        _queries_table(parts, shows_all=shows_all),
        tickers_table(parts, shows_all=shows_all),
        recordings_table(parts),
    )
    return [table for table in tables if table is not None]


def _parts_table(parts: Sequence[Mapping[str, Any]], *, shows_all: bool) -> Table | None:
    table = Table()
    for title in ("part", "health", "pid", "memory", "restarts", "log"):
        table.add_column(title, justify="right" if title in ("pid", "memory", "restarts") else "left")
    for part in parts:
        if part["health"] == "ready" and not shows_all:
            continue
        color = "green" if part["health"] == "ready" else "red"
        memory = f"{part['memory_bytes'] / 2**20:.0f} MiB"
        table.add_row(
            part_title(part["name"]),
            f"[{color}]{part['health']}[/{color}]",
            str(part["pid"]),
            memory,
            str(part["deaths"]),
            part["log"],
        )
    if shows_all:
        table.add_row("total", "", "", f"{sum(p['memory_bytes'] for p in parts) / 2**20:.0f} MiB", "", "")
    return table if table.row_count else None


def _managers_table(parts: Iterable[Mapping[str, Any]]) -> Table | None:
    """Return one row for each manager of a cluster that answers, or None without a cluster."""
    views = {part["name"]: part["cluster"] for part in parts if "cluster" in part}
    table = Table("manager", "role", "term", "applied", "lag (entries)")
    for name, view in views.items():
        lag = max(other["commit"] for other in views.values()) - view["applied"]
        table.add_row(name, view["role"], str(view["term"]), f"{view['applied']:,}", f"{lag:,}")
    return table if views else None


def _queries_table(parts: Iterable[Mapping[str, Any]], *, shows_all: bool) -> Table | None:
    table = Table()
    for title in ("job", "state", "failures", "rows/s", "batch ms", "batches ran", "lag (age of newest row)"):
        table.add_column(title, justify="right" if title in ("failures", "rows/s", "batch ms") else "left")
    for part in parts:
        for name, query in part.get("queries", {}).items():
            if query["running"] and not query.get("is_behind") and not shows_all:
                continue
            table.add_row(
                name,
                "[green]running[/green]"
                if query["running"]
                else f"[red]stopped[/red] {escape(query.get('error', ''))}",
                str(query["failures"]),
                f"{query['rows_per_second']:,}" if "rows_per_second" in query else "",
                f"{query['batch_ms']:,}" if "batch_ms" in query else "",
                "{in_driver:,} in driver, {in_executors:,} on executors".format(**query["batches"])
                if "batches" in query
                else "",
                _format_lag(query),
            )
    return table if table.row_count else None


def _format_lag(query: Mapping[str, Any]) -> str:
    """Describe a job's lag: its newest stored row's age, and its backlog, since age alone may mean a quiet topic."""
    age_s = query.get("newest_age_seconds")
    age = "unknown" if age_s is None else format_duration(age_s)
    waiting = query.get("waiting")
    if waiting is None:
        return age
    if not waiting:
        return "nothing waits" if age_s is None else f"{age}; nothing waits"
    text = f"{age}; {waiting:,} records wait"
    return f"[red]{text}[/red]" if query.get("is_behind") else text


def recent_crash_lines(parts: Iterable[Mapping[str, Any]], now_ns: int) -> list[str]:
    """Return a line with the time and cause for each process that has died within the last day."""
    return [
        f"at {format_ns(death['at_ns'])}, {part_title(part['name'])} {escape_control_codes(death['how'])}"
        for part in parts
        if (death := part.get("last_death")) and now_ns - death["at_ns"] < _DEATH_SHOWN_NS
    ]


def disk_lines(folder: Path, disk: DiskState, sizes: Mapping[str, int], growth: Mapping[str, int]) -> list[str]:
    """Return the folder's size and budget, then the size and the daily growth of its largest subfolders."""
    budget = ""
    if disk.budget is not None:
        origin = "" if disk.budget.is_set else ", by the free space"
        budget = f" (budget {decimal(disk.budget.limit_bytes)}{origin})"
    lines = [f"data: {decimal(sum(sizes.values()))} in {folder}{budget}; disk: {disk}"]
    for name, size_bytes in list(sizes.items())[:_FOLDERS_SHOWN]:
        change = ""
        if name in growth:
            change = f"{'-' if growth[name] < 0 else '+'}{decimal(abs(growth[name]))} a day"
        lines.append(f"  {name:12} {decimal(size_bytes):>9}  {change:>16}  {_CONTENTS.get(name, '')}".rstrip())
    if disk.budget is not None and disk.budget.raw_bytes_max == 0:
        lines.append("  the budget leaves no room for raw messages, so none are kept")
    return lines


def part_warnings(part: Mapping[str, Any]) -> list[str]:
    """Return a process's own warnings, and why market lists cannot be fetched."""
    warnings = list(part.get("warnings", ()))
    for exchange, reason in part.get("missing_market_lists", {}).items():
        warnings.append(f"{exchange} has no market list: {escape_control_codes(reason)}")
    for exchange, reason in part.get("outdated_market_lists", {}).items():
        warnings.append(f"the market list of {exchange} could not be renewed: {escape_control_codes(reason)}")
    return warnings


def is_working(part: Mapping[str, Any]) -> bool:
    """Return whether a process is ready, and none of its feeds or recordings has failed."""
    return not _fault_descriptions(part)


def verdict(parts: Sequence[Mapping[str, Any]], warnings: Sequence[str] = (), *, is_disk_full: bool = False) -> str:
    """Return the summary line of ``relay status``: "not ok" with the faults, or "ok" with any warning counts."""
    if not parts:
        return "not ok: no part has started yet"
    faults = ["the disk is full"] if is_disk_full else []
    faults += [f"{part_title(part['name'])} ({fault})" for part in parts for fault in _fault_descriptions(part)]
    if faults:
        return f"not ok: {', '.join(faults)}"
    counts = {
        "warnings": len(warnings),
        "jobs behind": sum(bool(one.get("is_behind")) for part in parts for one in part.get("queries", {}).values()),
        "lagging feeds": sum(bool(one.get("lagging")) for part in parts for one in part.get("tickers", {}).values()),
    }
    concerns = ", ".join(f"{name}: {count}" for name, count in counts.items() if count)
    text = "ok: every part is ready, and reports no failing feed or recording"
    return f"{text}; but see below ({concerns})" if concerns else text


def _fault_descriptions(part: Mapping[str, Any]) -> list[str]:
    faults = [] if part["health"] == "ready" else [part["health"]]
    if failure := part.get("log_failure"):
        faults.append(escape_control_codes(failure))
    if recordings := {one["name"] for one in part.get("failing_recordings", ())}:
        faults.append(f"failing recordings: {len(recordings)}")
    if exchanges := part.get("missing_market_lists"):
        faults.append(f"no market list: {', '.join(exchanges)}")
    if feeds := count_failing_feeds(part):
        faults.append(f"failing feeds: {feeds}")
    return faults


def _probe_health(part: Mapping[str, Any]) -> str:
    if part["pid"] is None or not psutil.pid_exists(part["pid"]):
        return "dead"
    if not part["ready_url"]:
        return "ready"
    try:
        get_json(part["ready_url"], timeout_s=_ANSWER_WAIT_S)
    except urllib.error.HTTPError:
        return "not ready"
    except OSError:
        return "no answer"
    return "ready"


def query_errors(ready_url: str, token: str = "") -> list[str]:
    """Return one line for each streaming query of a process that is stopped by an error."""
    status = _fetch_status(ready_url, token)
    queries = {} if isinstance(status, str) else status.get("queries", {})
    return [f"job {name} is stopped: {one['error']}" for name, one in queries.items() if one.get("error")]


def _fetch_status(ready_url: str, token: str, timeout_s: float = 2) -> dict[str, Any] | str:
    """Return a process's status page (empty if it has none), or a text with the reason why it cannot be read."""
    if not ready_url:
        return {}
    try:
        return dict(get_json(ready_url.rpartition("/")[0] + "/status", token, timeout_s=timeout_s))
    except urllib.error.HTTPError as error:
        if error.code == HTTPStatus.UNAUTHORIZED:
            return "refused; check RELAY_KEYS"
        return {} if error.code in _NO_STATUS_PAGE else "no answer"
    except OSError:
        return "no answer"
