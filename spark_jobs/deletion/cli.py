"""``relay data delete``, and what ``relay import --undo`` does."""

from __future__ import annotations

import getpass
import hashlib
import os
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from relay.access.audit import AuditLog
from relay.access.key_file import KeyFile, default_key_path
from relay.access.table import Role
from relay.config import load_settings
from relay.errors import AccessError, PeerError, SettingsError
from relay.protocol.codes import ErrorCode
from relay.protocol.periods import format_period, parse_period
from relay.protocol.recordings import BARS
from relay.protocol.tickers import typed_ticker
from relay.protocol.time_arguments import parse_time_ns
from relay.protocol.times import TIME_NS_MAX, format_ns

if TYPE_CHECKING:
    from relay.tables.deleted import Deletion
    from relay.tables.deletion import DeletedRows
    from spark_jobs.runtime.settings import JobSettings

__all__ = ["command", "undo_import"]


@click.command("delete")
@click.argument("ticker")
@click.option("--kind", help="Only this data kind, such as tick, or ohlc for bars.")
@click.option("--period", help="Only the bars of this period, such as 1m.")
@click.option("--start", help="Only from this date or time on.")
@click.option("--end", help="Only before this date or time.  [default: now]")
@click.option("--dry-run", is_flag=True, help="Show what would be deleted, and delete nothing.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of `relay up`.  [default: .data]")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [job]).")
def command(
    ticker: str,
    kind: str | None,
    period: str | None,
    start: str | None,
    end: str | None,
    data: Path | None,
    config: Path | None,
    *,
    dry_run: bool,
    yes: bool,
) -> None:
    """Delete the stored data of TICKER, or a part of it. Run it on the server, whether the platform runs or not.

    Recordings do not fetch deleted data again; history, ticks with fetch, and an import do store them again.
    """
    from relay.tables.deleted import KIND_OF_TABLE, Deletion

    kinds, kind = sorted(set(KIND_OF_TABLE.values())), (kind or (BARS if period else "")).lower()
    if kind not in ("", *kinds) or (period and kind != BARS):
        raise SettingsError(f"expected the kind {' or '.join([BARS] if period else kinds)}, got {kind!r}")
    try:
        period_seconds = parse_period(period) if period else 0
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error
    now_ns = time.time_ns()
    start_ns = parse_time_ns(start, what="--start") if start else 0
    end_ns = min(now_ns, parse_time_ns(end, what="--end")) if end else now_ns
    if end_ns <= start_ns:
        text = f"expected --start before --end and before now, got {format_ns(start_ns)} and {format_ns(end_ns)}"
        raise SettingsError(text, code=ErrorCode.INVALID_RANGE)
    deletion = Deletion(typed_ticker(ticker), kind, period_seconds, start_ns, end_ns, now_ns)
    _run(_settings(data, config), deletion, dry_run=dry_run, yes=yes)


def undo_import(
    file: Path, ticker: str | None, data: Path | None, config: Path | None, *, dry_run: bool, yes: bool
) -> None:
    """Delete the rows that came from files of this name. The file itself is not needed."""
    from relay.tables.deleted import Deletion

    name = file.name.encode(errors="replace").decode()
    deletion = Deletion(typed_ticker(ticker) if ticker else "", "", 0, 0, TIME_NS_MAX, time.time_ns(), name)
    _run(_settings(data, config), deletion, dry_run=dry_run, yes=yes)


def _settings(data: Path | None, config: Path | None) -> JobSettings:
    from spark_jobs.runtime.data_folder import written_config
    from spark_jobs.runtime.settings import JobSettings

    try:
        return load_settings(JobSettings, config_file=config or written_config(data, is_batch=True))
    except SettingsError as error:
        raise SettingsError(f"{error}. An administrator deletes data on the server itself", code=error.code) from error


def _run(settings: JobSettings, deletion: Deletion, *, dry_run: bool, yes: bool) -> None:
    from relay.tables.deletion import TableDeleter

    audit, who = _administrator(settings)
    with closing(TableDeleter(settings.tables())) as tables:
        plan = tables.plan(deletion)
        tickers = sorted({one.ticker for one in plan})
        if not plan:
            what = f"imported from a file named {deletion.imported_from}" if deletion.imported_from else "stored"
            text = f"nothing that matches is {what}; `relay data list` shows what is"
            if deletion.imported_from:
                text += (
                    ". --undo covers files of bars and trades; for captures and for files of books, quotes and other "
                    "kinds, run `relay data delete TICKER --kind KIND --start TIME --end TIME`"
                )
            raise PeerError(text, code=ErrorCode.NO_DATA)
        if len(tickers) > 1:
            raise SettingsError(f"files of this name were imported as {', '.join(tickers)}; choose one with --ticker")
        deletion = replace(deletion, ticker=tickers[0])
        for one in plan:
            click.echo(_line(one))
        if deletion.imported_from and tables.has_replaced(deletion):
            click.echo("This import replaced stored rows. They cannot be restored; fetch or import them again.")
        if dry_run:
            return click.echo("dry run: nothing was deleted")
        if not yes and not _confirmed():
            raise SettingsError("nothing was deleted; answer y, or pass --yes")
        # The same command again replaces its record, so that repeats do not pile up.
        same = deletion.ticker, deletion.kind, deletion.period_seconds, deletion.start_ns, deletion.imported_from
        name = hashlib.sha256(repr((*same, deletion.end_ns * (deletion.end_ns != deletion.at_ns))).encode()).hexdigest()
        audit.record(
            "import_undone" if deletion.imported_from else "data_deleted", who=who, detail="; ".join(map(_line, plan))
        )
        tables.delete(name[:16], replace(deletion, at_ns=time.time_ns()))
    rows = sum(one.rows for one in plan)
    return click.echo(f"deleted {rows:,} rows; maintenance frees their disk space when the table snapshots expire")


def _confirmed() -> bool:
    try:
        return click.confirm("Delete these rows?", err=True)
    except click.Abort:
        return False


def _line(one: DeletedRows) -> str:
    what = f"{one.kind}:{format_period(one.period_seconds)}" if one.period_seconds else one.kind
    return f"{one.ticker} {what}: {one.rows:,} rows from {format_ns(one.span.start_ns)} to {format_ns(one.span.end_ns)}"


def _administrator(settings: JobSettings) -> tuple[AuditLog, str]:
    """Return the audit log and who is acting: an administrator's key, or an account that may change the keys.

    Raises:
        AccessError: neither.
    """
    try:
        who = f"shell:{getpass.getuser()}"
    except (KeyError, OSError):
        who = f"shell:{os.getuid()}"
    if (keys := settings.open_keys()) is None:
        return AuditLog(Path(settings.checkpoint_folder).parent / "audit"), who
    path = Path(os.environ.get("RELAY_CLIENT_KEY") or default_key_path())
    if path.is_file() and (caller := keys.table().by_key(KeyFile.read(path).public, time.time_ns())) is not None:
        caller.require(Role.ADMIN)
        who = str(caller)
    if not os.access(keys.path, os.W_OK):
        raise AccessError(f"a deletion is audited in {keys.path}, which cannot be written; run it as an administrator")
    return keys.audit, who
