"""``relay up``, ``down``, ``restart``, ``status`` and ``service``."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import time
from contextlib import closing, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import click
import psutil
from rich.console import Console
from rich.markup import escape

from relay.access.folder import KeysFolder
from relay.config import load_settings
from relay.config.default_folder import DEFAULT_FOLDER, resolve_data_folder
from relay.disk.usage import disk_state, folder_growth, folder_sizes
from relay.errors import RelayError, RetryableError, SettingsError
from relay.files.captures import captured_tickers, is_capture
from relay.files.options import ReadOptions, add_read_options
from relay.model.periods import align_down_ns
from relay.model.tickers import parse_ticker
from relay.model.times import format_ns, parse_iso_ns
from relay.observability.console import table_console
from relay.plugins import entry_points_of
from relay.supervisor.children import get_json
from relay.supervisor.folder.data_folder import RESTART_LEVEL, killed_parts, read_state
from relay.supervisor.folder.folder_exchanges import with_remembered_exchanges
from relay.supervisor.launched import launched_pid
from relay.supervisor.own_command import relay_shell_command
from relay.supervisor.planning.keys import status_token
from relay.supervisor.planning.plan import RELAY
from relay.supervisor.replan import NEEDS_A_STOP
from relay.supervisor.restart_requests import ask_for_restart
from relay.supervisor.service import missing_variables_warning, price_source_options, unit_text
from relay.supervisor.settings import UpSettings, unread_tables_notice
from relay.supervisor.status_page import (
    describe_parts,
    disk_lines,
    is_working,
    part_warnings,
    recent_crash_lines,
    status_tables,
    verdict,
)
from relay.supervisor.supervise import Supervisor

__all__ = ["down", "restart", "service", "status", "up"]

_EXAMPLE_TICKERS = (
    "BTC/USD.KRAKEN",
    "BTC/USD.COINBASE",
    "BTC/USD:BTC.DERIBIT",
    "BTC/USDC:USDC.HYPERLIQUID",
    "BTC/USD:USD.KRAKENFUTURES",
)
"""Example tickers for the exchanges whose Bitcoin market is not BTC/USDT."""
_OWN_VARIABLES = ("RELAY_CONFIG", "RELAY_CLIENT_")
"""Prefixes of variables that only configure this command, so ``relay restart`` does not pass them to the platform."""
_DATA = click.option("--data", "data_folder", type=click.Path(path_type=Path), help="Data folder.  [default: .data]")
_CONFIG = click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [up]).")


@click.command("up")
@_DATA
@_CONFIG
@click.option("--live", is_flag=True, default=None, help="Fetch from the real exchanges (needs the internet).")
@click.option("--replay", "replay_file", type=click.Path(path_type=Path), help="Serve a recording or capture instead.")
@click.option("--ticker", "replay_ticker", help="Ticker of the recording, e.g. XRP/ETH.BINANCE.")
@click.option(
    "--live-speed",
    "replay_speed",
    help="Pace of a capture: a factor of real time, max, or step (by the simulation's /control/clock).  [default: 1]",
)
@click.option(
    "--event-log",
    type=click.Choice(["kafka", "embedded"]),
    help="Kafka, or the built-in log without a JVM.  [default: the data folder's, else by the memory]",
)
@click.option("--seed", type=int, help="Seed of the simulated market.")
@click.option("--spark-workers", type=int, metavar="N", help="Run the jobs on a Spark cluster of N one-core workers.")
@click.option("--managers", type=int, metavar="N", help="Run a cluster of N managers; 3 survive the loss of one.")
@click.option("--ingestors", type=int, metavar="N", help="Run N ingestors, which share the feeds.")
@click.option("--listen", metavar="ADDRESS", help="Serve clients on this address, such as 0.0.0.0; needs keys.")
@click.option(
    "--spark-ui/--no-spark-ui",
    default=None,
    help="Serve Spark's UI on 127.0.0.1, without a login.  [default: unless there are keys or the machine is small]",
)
@click.option("--once", is_flag=True, help="Exit after the first result.")
@click.option("--no-first-request", is_flag=True, help="Only start the processes.")
@add_read_options
def up(*, config: Path | None, once: bool, no_first_request: bool, **overrides: Any) -> None:
    """Run the whole platform on this machine, without a container engine.

    Starts the simulated exchange (or --live, or --replay FILE --ticker T), event log, gateway, manager, ingestor
    and jobs under one data folder, requests some history, and runs until Ctrl-C. A second start
    continues with the same data.

    \b
    Exit codes: 0 stopped (or --once: first result shown), 1 a process failed, 2 wrong settings or a taken port,
    4 not ready in time.
    """
    overrides["replay_options"] = {name: text for name, text in asdict(ReadOptions.take(overrides)).items() if text}
    settings = with_remembered_exchanges(_settings(overrides, config, is_quiet=False), overrides, config)
    if config is not None and (notice := unread_tables_notice(config)):
        click.echo(notice, err=True)
    _check_replay(settings)
    if settings.replay_file is not None and is_capture(settings.replay_file):
        _check_capture(settings.replay_file, settings)
        # Skip the first request, because a capture has no history until some of it has been replayed.
        settings = settings.model_copy(update={"replay_speed": settings.replay_speed or "1"})
        no_first_request = True
    elif settings.replay_file is not None:
        _read_replay_file(settings.replay_file, settings)
    console = Console(stderr=True, highlight=False, soft_wrap=True)
    started_s = time.monotonic()

    def report(text: str) -> None:
        console.print(f"[dim]{time.monotonic() - started_s:6.1f} s[/dim]  {escape(text)}")

    supervisor = Supervisor(settings, report, overrides=overrides, config=config)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: supervisor.request_stop())
    code = 0
    try:
        supervisor.prepare()
        supervisor.start(needs_jobs=once)
        if supervisor.is_ready and not supervisor.stopping and not no_first_request:
            code = _run_first_history_request(settings, supervisor, report)
        if not (once or supervisor.stopping):
            _print_next_steps(settings, console)
            if supervisor.web_url:
                console.print(
                    f"\n[bold]Charts:[/bold] {supervisor.web_url}{_first_view_url_path(settings)}", soft_wrap=True
                )
            if line := _spark_ui_line(settings):
                console.print(line, soft_wrap=True)
            supervisor.archive_classes()
            supervisor.run_until_stopped()
    finally:
        report("stopping")
        supervisor.stop()
    raise SystemExit(code)


@click.command("down")
@_DATA
@_CONFIG
def down(*, config: Path | None, **overrides: Any) -> None:
    """Stop a running ``relay up`` and wait until all its processes have exited."""
    settings = _settings(overrides, config, is_quiet=True)
    state = read_state(settings.data_folder)
    if state is None:
        click.echo(f"the platform is not running in {settings.data_folder.resolve()} (--data names another folder)")
        return
    if state["pid"] is None:
        raise RetryableError(f"the relay up on {settings.data_folder.resolve()} is starting or stopping; try again")
    with suppress(psutil.NoSuchProcess):
        psutil.Process(state["pid"]).send_signal(signal.SIGTERM)
    deadline_s = time.monotonic() + settings.stop_seconds + 10
    # The lock is released when the supervisor exits, even if its parent has not reaped it.
    while read_state(settings.data_folder) is not None:
        if time.monotonic() > deadline_s:
            raise RetryableError(f"relay up (pid {state['pid']}) has not ended yet; check its terminal")
        time.sleep(0.1)
    click.echo(f"stopped the platform in {settings.data_folder.resolve()}")
    if killed := killed_parts(settings.data_folder):
        text = f"had to kill {', '.join(killed)}, which did not stop in time (the setting up.stop_seconds)"
        click.echo(f"{text}; nothing is lost, but the next start has more to recover", err=True)


@click.command("restart")
@_DATA
@_CONFIG
def restart(*, config: Path | None, **overrides: Any) -> None:
    """Replace the processes of a running ``relay up`` with the installed code and the current settings.

    They are replaced one at a time, and feeds continue meanwhile. The options of ``relay up`` stay, its settings file
    and the data folder's file ``environment`` are read again, and the RELAY_ variables of this command are added.

    \b
    Exit codes: 0 all replaced, 1 a new process failed or the platform is not running, 2 refused before any change,
    4 refused because the disk is full.
    """
    settings = _settings(overrides, config, is_quiet=False)
    folder = settings.data_folder.resolve()
    state = read_state(folder)
    if state is None:
        raise RelayError(_not_running_message(folder, overrides["data_folder"], config))
    if not state["parts"]:
        raise RetryableError(f"the relay up on {folder} is starting or stopping; try again")
    if state.get("restart_level") != RESTART_LEVEL:
        raise SettingsError(f"the running release cannot be replaced by this one part by part; {NEEDS_A_STOP}")
    variables = {
        name: value
        for name, value in os.environ.items()
        if name.startswith("RELAY_") and not name.startswith(_OWN_VARIABLES)
    }
    # systemd sets MAINPID for a reload. Print nothing then: the supervisor writes the same lines to the journal.
    is_reload = os.environ.get("MAINPID") == str(state["pid"])
    started_s = time.monotonic()
    with closing(ask_for_restart(folder, state["pid"], variables)) as lines:
        for text, exit_code in lines:
            if not is_reload:
                click.echo(f"{time.monotonic() - started_s:6.1f} s  {text}", err=bool(exit_code))
            if exit_code is not None:
                raise SystemExit(exit_code)


@click.command("service", context_settings={"ignore_unknown_options": True})
@_DATA
@_CONFIG
@click.option("--user", "is_user", is_flag=True, help="Print a unit for systemctl --user.")
@click.option("--simulated", "is_simulated", is_flag=True, help="Print a unit that records the simulated exchange.")
@click.argument("options", metavar="[UP_OPTIONS]...", nargs=-1, type=click.UNPROCESSED)
def service(
    *, config: Path | None, is_user: bool, is_simulated: bool, options: tuple[str, ...], **overrides: Any
) -> None:
    """Print a systemd unit that runs ``relay up`` on this data folder. Its reload is ``relay restart``.

    UP_OPTIONS are passed on to ``relay up``, such as --live. A folder of real prices gets --live by itself, and a
    unit for invented prices needs --simulated.
    """
    given = up.make_context("up", list(options)).params
    if config is None and os.environ.get("RELAY_CONFIG"):
        config = Path(os.environ["RELAY_CONFIG"])
    settings = _settings(overrides, config, is_quiet=True)
    options += price_source_options(settings, config, given, is_simulated=is_simulated)
    click.echo(unit_text(settings, config, options, is_user=is_user), nl=False)
    if notice := missing_variables_warning(settings, os.environ):
        click.echo(notice, err=True)


@click.command("status")
@_DATA
@_CONFIG
@click.option("--all", "shows_all", is_flag=True, help="Also list every process, job and live feed that works.")
@click.option("--json", "as_json", is_flag=True, help="Print everything as JSON.")
def status(*, config: Path | None, shows_all: bool, as_json: bool, **overrides: Any) -> None:
    """Say whether the platform works, list what does not, and show how long the disk will last.

    --all adds each process's memory and restarts, each job's rate and lag, and the age of each feed's data.

    If no platform runs here and no data folder is named, it describes the relay that the client is set to use.

    Exit codes: 0 all ready; 1 something is not ready, a live feed or a recording fails, the disk is full, or the
    platform is not running.
    """
    settings = _settings(overrides, config, is_quiet=True)
    folder = settings.data_folder.resolve()
    state = read_state(folder)
    if state is None and settings.data_folder == DEFAULT_FOLDER and overrides.get("data_folder") is None:
        for point in entry_points_of("relay.status"):
            if (code := point.load()(config, as_json=as_json)) is not None:
                raise SystemExit(code)
    parts = [] if state is None else describe_parts(state.get("parts", []), status_token(settings))
    disk = None if state is None else disk_state(folder, time.time())
    lake_bytes = disk.budget.tables_bytes if disk and disk.budget else 0
    sizes = {} if state is None else folder_sizes(folder, lake_bytes)
    growth = folder_growth(folder, sizes, time.time())
    is_restarting = state is not None and state.get("is_restarting", False)
    if as_json:
        measured = {"folders": sizes, "folders_bytes_per_day": growth}
        usage = {} if disk is None else {"disk": asdict(disk) | measured | {"warning": disk.warning}}
        report = {"running": state is not None, "restarting": is_restarting, "data_folder": str(folder)}
        click.echo(json.dumps({**report, "parts": parts, **usage}))
    elif disk is None:
        click.echo(f"not ok: {_not_running_message(folder, overrides['data_folder'], config)}")
    else:
        warnings = list(filter(None, (disk.warning, *(text for part in parts for text in part_warnings(part)))))
        click.echo(verdict(parts, warnings, is_disk_full=disk.is_full))
        if is_restarting:
            click.echo("a restart is replacing the parts one at a time; each is not ready during its turn")
        for warning in warnings:
            click.echo(f"warning: {warning}")
        for line in recent_crash_lines(parts, time.time_ns()):
            click.echo(line)
        for table in status_tables(parts, shows_all=shows_all):
            table_console().print(table)
        click.echo("\n".join(disk_lines(folder, disk, sizes, growth)))
        for link in filter(None, (part.get("spark_ui") for part in parts)):
            click.echo(f"Spark's UI: {link}")
    is_storing = disk is not None and not disk.is_full
    raise SystemExit(0 if is_storing and parts and all(map(is_working, parts)) else 1)


def _not_running_message(folder: Path, data: Path | None, config: Path | None) -> str:
    if (pid := launched_pid(folder)) is not None:
        return f"the platform is not running in {folder}, but relay up (pid {pid}) is starting or stopping; try again"
    given = {"--data": data, "--config": config}
    options = "".join(f" {name} {shlex.quote(str(path))}" for name, path in given.items() if path is not None)
    start = f"start it with: {relay_shell_command()} up{options}"
    return f"the platform is not running in {folder} (--data names another folder); {start}"


def _settings(overrides: dict[str, Any], config: Path | None, *, is_quiet: bool) -> UpSettings:
    settings = load_settings(UpSettings, overrides=overrides, config_file=config)
    resolve_data_folder(settings, overrides["data_folder"], is_quiet=is_quiet)
    return settings


def _read_replay_file(path: Path, settings: UpSettings) -> None:
    """Refuse an unreadable file before any process starts, and show what was assumed about a readable one."""
    from relay.files.reader import MarketFile

    file = MarketFile(path, parse_ticker(settings.replay_ticker), settings.replay_options)
    rows = file.read()
    notes = [f"{len(rows)} {file.plan.kind}", *file.notes, *(f"skipped {n} {what}" for what, n in file.skipped.items())]
    if file.plan.kind == "bars":
        if rows["volume"].null_count:
            raise SettingsError(f"expected a volume for each bar of {path.name}, as exchanges send; use relay import")
        notes.append(f"period {file.period_seconds or 60} s; --period changes that")
    elif unknown := rows["taker_buy"].null_count:
        notes.append(f"{unknown} trades have no side and are served as bought unless the price fell; see --columns")
    for note in notes:
        click.echo(f"{path.name}: {note}", err=True)


def _check_capture(path: Path, settings: UpSettings) -> None:
    ticker = parse_ticker(settings.replay_ticker)
    tickers = captured_tickers(path)
    if str(ticker) not in tickers:
        raise SettingsError(f"expected --ticker to be in {path.name}, which has {', '.join(tickers) or 'no market'}")
    if ticker.exchange not in settings.exchanges:
        raise SettingsError(f"expected {ticker.exchange} among the served exchanges; add it to `exchanges` in [up]")


def _check_replay(settings: UpSettings) -> None:
    if settings.replay_file is not None and not settings.replay_file.is_file():
        raise SettingsError(f"expected a recording at {settings.replay_file}, but there is no such file")
    if (settings.replay_file is None) != (not settings.replay_ticker):
        raise SettingsError("--replay FILE and --ticker T must be given together")
    if settings.replay_speed and not (settings.replay_file and is_capture(settings.replay_file)):
        raise SettingsError("--live-speed is the pace of a capture; pass one with --replay")
    if settings.live and settings.replay_file is not None:
        raise SettingsError("--live and --replay cannot be combined")


def _example_tickers(settings: UpSettings) -> list[str]:
    known = {ticker.rpartition(".")[2]: ticker for ticker in _EXAMPLE_TICKERS}
    return [known.get(name, f"BTC/USDT.{name}") for name in settings.exchanges[:2]]


def _run_first_history_request(settings: UpSettings, supervisor: Supervisor, report: Any) -> int:
    """Run ``relay history`` as a subprocess and return its exit code. The supervisor itself contains no client."""
    ticker = settings.replay_ticker or _example_tickers(settings)[0]
    command = [*RELAY, "history", ticker, *_first_range_arguments(settings)]
    report(f"first request: relay {' '.join(command[3:])}")
    environment = {**os.environ, "RELAY_CONFIG": str(supervisor.config_file)}
    child = subprocess.Popen(command, env=environment, start_new_session=True)
    while child.poll() is None and not supervisor.stopping:
        supervisor.poll()
        try:
            child.wait(0.1)
        except subprocess.TimeoutExpired:
            continue
    if child.poll() is None:
        child.terminate()
        child.wait()
    report(
        "the first request succeeded"
        if child.returncode == 0
        else f"the first request failed with exit code {child.returncode}"
    )
    return 0 if supervisor.stopping else int(child.returncode)


def _first_range_arguments(settings: UpSettings) -> list[str]:
    if settings.replay_file is None:
        return ["--last", "2h", "--period", "1m"]
    url = f"http://{settings.host}:{settings.ports.simulation}/control/health"
    recording = get_json(url)["recordings"][0]
    start = format_ns(align_down_ns(parse_iso_ns(recording["start"]), recording["period_seconds"]))
    return ["--start", start, "--end", recording["end"], "--period", f"{recording['period_seconds']}s"]


def _first_view_url_path(settings: UpSettings) -> str:
    if settings.replay_file is None or settings.replay_speed:
        return ""
    _, _, _, end, _, period = _first_range_arguments(settings)
    return "markets?" + urlencode({"ticker": settings.replay_ticker, "end": end, "period": period})


def _spark_ui_line(settings: UpSettings) -> str:
    """Return the link to Spark's UI, or how to get one where it is off by default."""
    state = read_state(settings.data_folder.resolve()) or {}
    jobs = [part for part in state.get("parts", []) if part["name"] == "history"]
    for part in describe_parts(jobs, status_token(settings)):
        if "spark_ui" in part:
            return f"[bold]Spark's UI:[/bold] {part['spark_ui']}"
    is_off_by_default = settings.spark_ui is None and (settings.keys_path().exists() or settings.sizing().is_small)
    return "Spark's UI is off; --spark-ui serves it on 127.0.0.1, without a login." if is_off_by_default else ""


def _access_lines(settings: UpSettings) -> list[str]:
    ports = settings.ports
    keys = KeysFolder(settings.keys_path())
    opened = (
        f"{ports.request} (requests), {ports.subscribe} (live data), {ports.events} (events), {ports.reader} (tables)"
    )
    data = "" if settings.data_folder == DEFAULT_FOLDER else f" --data {shlex.quote(str(settings.data_folder))}"
    return [
        f"\nEvery port needs a key. Open on {settings.listen or settings.host}: {opened}.",
        f"  On this machine: export RELAY_CLIENT_KEY={keys.root_key_path}",
        f"  For a team member: {relay_shell_command()} keys{data} add NAME/DEVICE",
        "  The web page's login is root, with the password that `relay keys init` printed.",
    ]


def _print_next_steps(settings: UpSettings, console: Console) -> None:
    data = "" if settings.data_folder == DEFAULT_FOLDER else f" --data {shlex.quote(str(settings.data_folder))}"
    relay = relay_shell_command()
    tickers = _example_tickers(settings)
    commands = [
        f"history {tickers[0]} --last 6h --period 5m",
        f"history {tickers[-1]} --last 1d --period 15m --output bars.parquet",
        f"watch {' '.join(tickers)}",
        f"symbols --exchange {settings.exchanges[-1]}",
        f"record add {tickers[0]} --kind trades,quotes,books",
    ]
    if settings.replay_speed:
        commands = [shlex.join(["watch", settings.replay_ticker, f"{settings.replay_ticker}|depth:5:1000"])]
    elif settings.replay_file is not None:
        commands = [
            shlex.join(
                ["history", settings.replay_ticker, *_first_range_arguments(settings), "--output", "bars.parquet"]
            )
        ]
    if not settings.live:
        real = f"{settings.replay_ticker} and imported files" if settings.replay_ticker else "imported files"
        console.print(f"\n[bold]Prices are simulated[/bold], except {escape(real)}. For real ones:")
        console.print(f"  {relay} up --live --data .data-live", soft_wrap=True, markup=False)
    if settings.keys_path().exists():
        for line in _access_lines(settings):
            console.print(line, markup=False)
    console.print("\n[bold]The platform is up.[/bold] In another terminal:")
    for command in (*commands, f"status{data}"):
        console.print(f"  {relay} {command}", soft_wrap=True, markup=False)
    console.print(f"Logs: {settings.data_folder / 'logs'}   Stop: Ctrl-C")
