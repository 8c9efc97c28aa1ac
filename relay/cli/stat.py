"""``relay stat``: the counters of every running process."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import click
from rich.table import Table
from rich.text import Text

from relay.observability.console import live_display, table_console
from relay.observability.counters import printable_counter_name
from relay.supervisor.part import part_title

__all__ = ["command"]

Values = Mapping[str, int]


@click.command("stat")
@click.option("--data", "data_folder", type=click.Path(path_type=Path), help="Data folder.  [default: .data]")
@click.option("--url", "urls", multiple=True, help="Status endpoint of another process (http://HOST:PORT/status).")
@click.option("--part", "wanted", multiple=True, help="Only these processes.")
@click.option("--match", help="Only counters whose name contains this.")
@click.option("--watch", is_flag=True, help="Refresh until Ctrl-C, with rates.")
@click.option(
    "--interval",
    type=click.FloatRange(0.1, 3_600),
    default=1.0,
    show_default=True,
    help="Seconds between refreshes of --watch.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON; with --watch, one line per refresh.")
def command(
    *,
    data_folder: Path | None,
    urls: tuple[str, ...],
    wanted: tuple[str, ...],
    match: str | None,
    watch: bool,
    interval: float,
    as_json: bool,
) -> None:
    """Show the counters of every process, under the same names as the metrics endpoint (/metrics).

    With the accelerator, local processes and clients are read from shared memory. Others are read
    from their status endpoints.

    A job that was started alone is not part of `relay up`: pass its status endpoint with --url.

    Exit codes: 0 shown, 1 nothing answers, or there is no such process.
    """
    source = _CounterSource(data_folder, urls, wanted, match)
    found = source.read()
    for text in source.unknown():
        click.echo(text, err=True)
    if not watch:
        click.echo(json.dumps(found)) if as_json else _print_counters(found, match, is_reported=bool(source.unknown()))
        raise SystemExit(0 if found else 1)
    try:
        _watch_counters(source, found, interval, as_json=as_json)
    except KeyboardInterrupt:
        raise SystemExit(0) from None


def _print_counters(found: Mapping[str, Values], match: str | None, *, is_reported: bool) -> None:
    if any(found.values()):
        table_console().print(_counters_table(found, {}, 0.0))
    elif found:
        click.echo(f"no counter's name has {match!r} in it" if match else "no part has counted anything yet", err=True)
    elif not is_reported:
        from relay.supervisor.own_command import relay_shell_command

        click.echo(f"nothing answers; start it with: {relay_shell_command()} up, or name a part's --url", err=True)


class _CounterSource:
    """Reads counters from shared memory or status endpoints, filtered by process and counter name."""

    def __init__(
        self, data_folder: Path | None, urls: tuple[str, ...], wanted: tuple[str, ...], match: str | None
    ) -> None:
        from relay.config import load_settings
        from relay.config.default_folder import resolve_data_folder
        from relay.supervisor.folder.data_folder import read_state
        from relay.supervisor.settings import UpSettings

        self._settings = load_settings(UpSettings, overrides={"data_folder": data_folder})
        if not urls or read_state(self._settings.data_folder) is not None:
            resolve_data_folder(self._settings, data_folder)
        self._urls = urls
        self._selected_processes = wanted
        self._match = match
        self._known_processes: set[str] = set()

    def read(self) -> dict[str, Values]:
        """Return the counters of every process that answers."""
        from relay.supervisor.folder.data_folder import read_state
        from relay.supervisor.planning.keys import status_token

        token = status_token(self._settings)
        state: dict[str, Any] = read_state(self._settings.data_folder) or {"parts": []}
        shared = _read_shared_memory(self._settings.shared_memory)
        found: dict[str, Values] = {}
        for part in state["parts"]:
            values = shared.pop(part["pid"], None)
            if values is None and part["ready_url"]:
                values = _fetch_counters(part["ready_url"].rpartition("/")[0] + "/status", token)
            if values is not None:
                found[part["name"]] = values
        found |= {url: values for url in self._urls if (values := _fetch_counters(url, token)) is not None}
        if state["parts"]:
            # Clients belong to no data folder, but show them too while a platform is running.
            found |= dict(shared.named_clients())
        self._known_processes = {part_title(part["name"]) for part in state["parts"]} | set(map(part_title, found))
        shown = set(map(part_title, (*self._selected_processes, *self._urls) if self._selected_processes else found))
        return {name: self._filter_by_name(values) for name, values in found.items() if part_title(name) in shown}

    def unknown(self) -> list[str]:
        """Return an error line for each requested process that the last read did not find; none if nothing runs."""
        if not self._known_processes:
            return []
        known = ", ".join(sorted(self._known_processes))
        return [
            f"expected a part of {known}; got {name}. A job that was started alone answers at its own status port: "
            "relay stat --url http://127.0.0.1:PORT/status"
            for name in self._selected_processes
            if part_title(name) not in self._known_processes
        ]

    def _filter_by_name(self, values: Values) -> Values:
        return {name: value for name, value in values.items() if not self._match or self._match in name}


class _SharedCounters(dict[int, Values]):
    """Counters in shared memory, by process id."""

    def __init__(self, found: Mapping[tuple[str, int], Values]) -> None:
        super().__init__({pid: values for (_, pid), values in found.items()})
        self._clients = {f"{part} {pid}": values for (part, pid), values in found.items() if part == "client"}

    def named_clients(self) -> Iterable[tuple[str, Values]]:
        return sorted(self._clients.items())


def _read_shared_memory(folder: str) -> _SharedCounters:
    from relay.observability.shared_counters import SHARED_MEMORY_OFF, read_shared_counters

    if folder == SHARED_MEMORY_OFF:
        return _SharedCounters({})
    try:
        return _SharedCounters(read_shared_counters(shared_memory=folder))
    except ImportError:
        return _SharedCounters({})


def _fetch_counters(url: str, token: str) -> Values | None:
    from relay.supervisor.children import get_json

    try:
        return dict(get_json(url, token).get("counters", {}))
    except OSError:
        return None


def _watch_counters(source: _CounterSource, before: dict[str, Values], interval_s: float, *, as_json: bool) -> None:
    at_s = time.monotonic()
    with live_display(screen=not as_json) as show:
        if not as_json:
            show(_counters_table(before, {}, 0.0))
        while True:
            time.sleep(interval_s)
            now = source.read()
            now_s = time.monotonic()
            if as_json:
                click.echo(json.dumps({"at": time.time(), "parts": now, "rates": _rates(now, before, now_s - at_s)}))
            else:
                show(_counters_table(now, before, now_s - at_s))
            before = now
            at_s = now_s


def _rates(now: Mapping[str, Values], before: Mapping[str, Values], span_s: float) -> dict[str, dict[str, float]]:
    """Return the rate per second of each counter that has changed."""
    return {
        part: {
            name: round((value - before[part][name]) / span_s, 1)
            for name, value in values.items()
            if value != before.get(part, {}).get(name, value)
        }
        for part, values in now.items()
    }


def _counters_table(parts: Mapping[str, Values], before: Mapping[str, Values], span_s: float) -> Table:
    table = Table("part", "counter")
    table.add_column("value", justify="right")
    if before:
        table.add_column("a second", justify="right")
    rates = _rates(parts, before, span_s) if before else {}
    for part, values in parts.items():
        for name, value in sorted(values.items(), key=lambda one: (one[0] not in rates.get(part, {}), one[0])):
            rate = rates.get(part, {}).get(name)
            row: list[str | Text] = [_cell(part_title(part)), _cell(name), f"{value:,}"]
            table.add_row(*row, *([f"{rate:,.1f}" if rate is not None else ""] if before else []))
    return table


def _cell(name: str) -> Text:
    """Return a name as literal text. Other processes wrote it, so brackets must not be read as markup."""
    return Text(printable_counter_name(name, encoding=sys.stdout.encoding or "utf-8"))
