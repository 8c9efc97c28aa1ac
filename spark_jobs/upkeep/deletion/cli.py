"""``relay data delete``, ``deletions``, ``expire`` and ``set-aside``, and what ``relay import --undo`` does."""

from __future__ import annotations

import getpass
import hashlib
import json
import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from relay.access.audit import AuditLog
from relay.access.key_file import KeyFile, default_key_path
from relay.access.redaction import escape_control_codes, redact
from relay.access.table import Role
from relay.config import load_settings
from relay.errors import AccessError, PeerError, SettingsError, StorageError
from relay.model.assets import checked_asset, is_asset_name
from relay.model.kinds.registry import KINDS, kind_name, kind_word
from relay.model.periods import parse_period
from relay.model.ranges import describe
from relay.model.sources import check_source, file_of
from relay.model.tickers import check_ticker_pattern, typed_ticker, upper_case
from relay.model.time_arguments import parse_bounds_ns
from relay.model.times import TIME_NS_MAX, format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import BARS

if TYPE_CHECKING:
    from relay.tables.rows.deleted import Deletion
    from relay.tables.settings import TableSettings
    from relay.tables.upkeep.deletion import DeletedRows
    from relay.tables.upkeep.set_aside import DamagedFile, LostRows
    from spark_jobs.runtime.settings import JobSettings

__all__ = ["command", "expire", "finish_deletions", "list_deletions", "set_aside", "undo_import"]

_data_option = click.option(
    "--data", type=click.Path(path_type=Path), help="Data folder of `relay up`.  [default: .data]"
)
_config_option = click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [job]).")


@click.command("delete")
@click.argument("tickers", metavar="TICKER...", nargs=-1, required=True)
@click.option("--kind", help="Only this data kind, such as tick, or ohlc for bars.")
@click.option("--period", help="Only the bars of this period, such as 1m.")
@click.option("--source", help="Only the rows of this source, as `relay data list` names it, such as api or feed.")
@click.option("--start", help="Only from this date or time on.")
@click.option("--end", help="Only before this date or time.  [default: now]")
@click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end.")
@click.option("--dry-run", is_flag=True, help="Show what would be deleted, and delete nothing.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@_data_option
@_config_option
def command(
    tickers: tuple[str, ...],
    kind: str | None,
    period: str | None,
    start: str | None,
    end: str | None,
    data: Path | None,
    config: Path | None,
    *,
    last: str | None,
    source: str | None,
    dry_run: bool,
    yes: bool,
) -> None:
    """Delete the stored data of TICKER, or a part of it. Run it on the server, whether the platform runs or not.

    TICKER may be a pattern or an asset. The markets that it stands for are shown before anything is deleted.

    Recordings do not fetch the deleted time again; history, ticks with fetch, and an import do store them again.
    With --source, recordings may fill that time again. An import with --fill skips deleted time, unless you have
    removed its marker with `relay data deletions --drop`.
    """
    from relay.tables.rows.deleted import KIND_OF_TABLE, Deletion

    kinds = sorted(set(KIND_OF_TABLE.values()))
    kind = kind_name(kind or (BARS if period else ""))
    if kind not in ("", *kinds) or (period and kind != BARS):
        words = [BARS] if period else [kind_word(name) for name in kinds]
        raise SettingsError(f"expected the kind {' or '.join(words)}, got {kind_word(kind)!r}")
    try:
        period_seconds = parse_period(period) if period else 0
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error
    now_ns = time.time_ns()
    start_ns, end_ns = parse_bounds_ns(start or None, end or None, last, now_ns=now_ns, prefix="--")
    start_ns = start_ns or 0
    end_ns = min(now_ns, end_ns or now_ns)
    if end_ns <= start_ns:
        text = f"expected --start before --end and before now, got {format_ns(start_ns)} and {format_ns(end_ns)}"
        raise SettingsError(text, code=ErrorCode.INVALID_RANGE)
    names = list(map(_checked_name, tickers))
    deletion = Deletion("", kind, period_seconds, start_ns, end_ns, now_ns)
    if source is not None:
        file = file_of(check_source(source))
        deletion = replace(deletion, imported_from=file) if file else replace(deletion, source=source)
    settings = _load_job_settings(data, config)
    deletions = [replace(deletion, ticker=ticker) for ticker in _matching_tickers(settings, names)]
    _run_deletions(settings, deletions, dry_run=dry_run, yes=yes)


@click.command("deletions")
@click.option(
    "--drop", metavar="ID", help="Drop this record, so that a recording with --since may fetch its time again."
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@_data_option
@_config_option
def list_deletions(drop: str | None, data: Path | None, config: Path | None, *, as_json: bool) -> None:
    """List the deletions whose time recordings do not fetch again. Run it on the server."""
    from relay.tables.upkeep.deletion import TableDeleter

    settings = _load_job_settings(data, config)
    with closing(TableDeleter(settings.tables())) as tables:
        records = {name: one for name, one in tables.records().items() if not (one.deleted_source and one.is_done)}
        if drop is not None:
            audit, who = _audit_log_and_actor(settings)
            dropped = _require_finished_deletion(records, drop)
            _write_audit_entry(audit, "deletion_dropped", who, _describe_deletion(dropped))
            tables.forget(drop)
            del records[drop]
            click.echo(f"dropped the record of {_describe_deletion(dropped)}", err=as_json)
    ordered = sorted(records.items(), key=lambda item: item[1].at_ns)
    if as_json:
        click.echo(json.dumps([{"id": name, **asdict(one)} for name, one in ordered]))
    elif drop is None:
        for name, one in ordered:
            state = "done" if one.is_done else "not finished"
            click.echo(f"{name}  {format_ns(one.at_ns - one.at_ns % 10**9)}  {state}  {_describe_deletion(one)}")
        if not ordered:
            click.echo("no deletion is on record")


@click.command("expire")
@click.option("--dry-run", is_flag=True, help="Show what would be deleted, and delete nothing.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@_data_option
@_config_option
def expire(data: Path | None, config: Path | None, *, dry_run: bool, yes: bool) -> None:
    """Delete the rows that are older than keep_days now. Run it on the server.

    Maintenance does so every day, but waits for this command if it would delete more than three days at once.
    """
    from relay.tables.upkeep.deletion import TableDeleter
    from spark_jobs.upkeep.deletion.retention import due_cutoff_changes

    settings = _load_job_settings(data, config)
    if not settings.keep_days:
        raise SettingsError("expected the setting keep_days, but it is empty, so nothing expires")
    audit, who = _audit_log_and_actor(settings)
    room_bytes = _make_room(settings)
    with closing(TableDeleter(settings.tables(), room_bytes=room_bytes)) as tables:
        now_ns = time.time_ns()
        cuts = due_cutoff_changes(tables, settings.keep_days, now_ns=now_ns)
        if not cuts:
            click.echo("nothing is due")
            return
        _show_tables(settings, [cut.deletion for cut in cuts])
        click.echo(f"by this machine's clock it is {format_ns(now_ns - now_ns % 10**9)}")
        lines = [_describe_deletion(cut.deletion) for cut in cuts]
        click.echo("\n".join(lines))
        if not _confirm_deletion(dry_run=dry_run, yes=yes):
            return
        _write_audit_entry(audit, "data_expired", who, "; ".join(lines))
        for cut in cuts:
            tables.delete(cut.name, cut.deletion)
    click.echo(f"deleted them; {_disk_space_text(room_bytes)}")


@click.command("set-aside")
@click.argument("files", nargs=-1)
@click.option("--dry-run", is_flag=True, help="Show which files are damaged or lost, and change nothing.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@_data_option
@_config_option
def set_aside(files: tuple[str, ...], data: Path | None, config: Path | None, *, dry_run: bool, yes: bool) -> None:
    """Take damaged or lost data files out of the tables, and keep them. Run it on the server.

    FILES are named as in the error; without any, all stored files are checked. Intact files stay.

    Their time becomes missing, so recordings, `relay import --raw` and `relay import --fill` can fill it. If a backup
    has such a file, copy it back instead.
    """
    from relay.tables.upkeep.set_aside import DamagedFiles

    settings = _load_job_settings(data, config)
    audit, who = _audit_log_and_actor(settings)
    with closing(DamagedFiles(settings.tables(), is_dry_run=dry_run)) as tables:
        damaged = tables.find(files)
        if not damaged:
            click.echo("found no damaged or lost file, so nothing was set aside")
            return
        for one in damaged:
            click.echo(_damage_lines(one))
        if dry_run:
            click.echo("dry run: nothing was set aside")
            return
        if not files and (folder := next((one.absent_folder for one in damaged if one.absent_folder), None)):
            raise SettingsError(
                f"nothing was set aside, because the whole folder {folder} is gone; is its disk mounted? If it is lost "
                "for good, name its files, or create it again"
            )
        if not yes and not _ask_confirmation("Set these files aside?"):
            raise SettingsError("nothing was set aside; answer y, or pass --yes")
        _write_audit_entry(audit, "files_set_aside", who, "; ".join(redact(one.verdict.location) for one in damaged))
        for location in tables.set_aside(damaged):
            click.echo(f"kept as {redact(location)}")
    click.echo("their time is missing now; recordings fetch what they can within an hour")


def _damage_lines(one: DamagedFile) -> str:
    series = [_format_series_line(rows) for rows in one.series] or [f"{one.verdict.rows:,} rows of market.{one.table}"]
    losses = [
        f"{loss.ticker} {loss.kind}: the file may have marked a loss, so all of {describe(loss.lost)} becomes missing"
        for loss in one.losses
    ]
    return "\n  ".join([f"{redact(one.verdict.location)}: {one.verdict.problem}", *series, *losses])


def finish_deletions(settings: TableSettings) -> None:
    """Finish the deletions that were interrupted, and print a line for each."""
    from relay.tables.upkeep.deletion import TableDeleter

    with closing(TableDeleter(settings)) as tables:
        for one in tables.finish():
            click.echo(f"finished the earlier deletion of {_describe_deletion(one)}", err=True)


def undo_import(
    file: Path,
    ticker: str | None,
    data: Path | None,
    config: Path | None,
    *,
    choose: Callable[[Path, TableSettings, str, str], tuple[str, str]],
    dry_run: bool,
    yes: bool,
    kind: str = "",
) -> None:
    """Delete the rows imported from a file.

    The file itself must exist only to undo a whole capture or backup, or if several files of its name were imported.

    Args:
        choose: given the file, the tables, the ticker and the kind, returns the name that the file's rows are stored
            under, and a notice for the user.
    """
    from relay.files.captures import is_capture
    from relay.tables.rows.deleted import Deletion
    from relay.tables.upkeep.deletion import TableDeleter

    settings = _load_job_settings(data, config)
    # Check the right first, so that nobody else learns which files were imported.
    _audit_log_and_actor(settings)
    ticker = typed_ticker(ticker) if ticker else ""
    name, notice = choose(file, settings.tables(), ticker, kind)
    if notice:
        click.echo(escape_control_codes(notice))
    deletion = Deletion(ticker, kind, 0, 0, TIME_NS_MAX, time.time_ns(), name)
    parts = []
    if file.is_dir() or (not ticker and file.is_file() and is_capture(file)):
        with closing(TableDeleter(settings.tables())) as tables:
            parts = sorted({(one.ticker, one.kind if file.is_dir() else kind) for one in tables.plan(deletion)})
    for one_ticker, one_kind in parts or [(deletion.ticker, kind)]:
        _run_deletions(settings, [replace(deletion, ticker=one_ticker, kind=one_kind)], dry_run=dry_run, yes=yes)


def _load_job_settings(data: Path | None, config: Path | None) -> JobSettings:
    from spark_jobs.runtime.data_folder import platform_config_path
    from spark_jobs.runtime.settings import JobSettings

    try:
        return load_settings(JobSettings, config_file=config or platform_config_path(data, is_batch=True))
    except SettingsError as error:
        raise SettingsError(f"{error}. An administrator deletes data on the server itself", code=error.code) from error


def _checked_name(name: str) -> str:
    if is_asset_name(name):
        return checked_asset(name)
    try:
        return check_ticker_pattern(upper_case(name))
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def _matching_tickers(settings: JobSettings, names: Sequence[str]) -> list[str]:
    """Return the tickers that some names stand for, and print those of each pattern and asset."""
    from relay.tables.assets.names import stored_tickers
    from relay.tables.reader import open_tables

    found = []
    for name in names:
        if not (is_asset_name(name) or "*" in name):
            found.append(name)
            continue
        # Check the right first, so that nobody else learns which markets are stored.
        _audit_log_and_actor(settings)
        with closing(open_tables(settings.tables())) as tables:
            matches = stored_tickers(tables, name)
        if not matches:
            raise PeerError(
                f"expected a ticker such as BTC/USDT.BINANCE, or a pattern or an asset with stored markets, "
                f"got {name}; nothing was deleted. `relay data list` shows what is stored",
                code=ErrorCode.NO_DATA,
            )
        markets = "1 stored market" if len(matches) == 1 else f"{len(matches):,} stored markets"
        click.echo(f"{name} stands for {markets}: {', '.join(matches)}")
        found += matches
    return list(dict.fromkeys(found))


def _run_deletions(settings: JobSettings, deletions: Sequence[Deletion], *, dry_run: bool, yes: bool) -> None:
    """Show and carry out deletions that differ only in their ticker, after one question."""
    from relay.tables.upkeep.deletion import TableDeleter

    audit, who = _audit_log_and_actor(settings)
    room_bytes = _make_room(settings)
    first = deletions[0]
    tickers = {one.ticker for one in deletions}
    with closing(TableDeleter(settings.tables(), room_bytes=room_bytes)) as tables:
        finished = [] if dry_run else tables.finish(lambda one: not tickers.isdisjoint(("", one.ticker)))
        for earlier in finished:
            click.echo(f"finished the earlier deletion of {_describe_deletion(earlier)}")
        planned = {deletion.ticker: tables.plan(deletion) for deletion in deletions}
        plan = [one for own in planned.values() for one in own]
        if finished and not plan:
            return
        _check_plan(first, plan)
        orders = [(replace(first, ticker=own[0].ticker), own) for own in planned.values() if own]
        _show_tables(settings, [replace(first, kind=one.kind) for one in plan])
        for one in plan:
            click.echo(_format_series_line(one))
        if untouched := [ticker for ticker, own in planned.items() if not own]:
            click.echo(f"nothing that matches is stored of {', '.join(untouched)}")
        if not first.deleted_source:
            until = format_ns(first.end_ns - first.end_ns % 10**9)
            click.echo(f"Rows before {until} that were received but are not stored yet are deleted too.")
        if first.imported_from and any(tables.has_import_replaced_rows(deletion) for deletion, _ in orders):
            click.echo("This import replaced stored rows. They cannot be restored; fetch or import them again.")
        if not _confirm_deletion(dry_run=dry_run, yes=yes):
            return
        action = "import_undone" if first.imported_from else "data_deleted"
        # The whole log comes first, so that a failure to write it leaves all rows in place.
        for _, own in orders:
            _write_audit_entry(audit, action, who, "; ".join(map(_format_series_line, own)))
        for deletion, _ in orders:
            tables.order(_deletion_record_id(deletion), replace(deletion, at_ns=time.time_ns()))
    click.echo(f"deleted {sum(one.rows for one in plan):,} rows; {_disk_space_text(room_bytes)}")


def _check_plan(deletion: Deletion, plan: Sequence[DeletedRows]) -> None:
    """Refuse a deletion that finds nothing, or that leaves open which import is meant."""
    if not plan:
        what = f"imported from a file named {deletion.imported_from}" if deletion.imported_from else "stored"
        text = f"nothing that matches is {what}; `relay data list` shows what is"
        if deletion.imported_from:
            text += (
                ". Release 0.3.0 noted the file only of bars and trades; for its other imports, "
                "run `relay data delete TICKER --kind KIND --start TIME --end TIME`"
            )
        raise PeerError(text, code=ErrorCode.NO_DATA)
    tickers = sorted({one.ticker for one in plan})
    if not deletion.ticker and len(tickers) > 1:
        raise SettingsError(f"files of this name were imported as {', '.join(tickers)}; choose one with --ticker")
    # Require --kind if it is ambiguous: mark price candles often have the same file name as the market's bars.
    kinds = sorted({one.kind for one in plan if one.kind == BARS or KINDS[one.kind].no_feed})
    if deletion.imported_from and len(kinds) > 1:
        raise SettingsError(f"files of this name were imported as {', '.join(kinds)}; choose one with --kind")


def _make_room(settings: JobSettings) -> int | None:
    """Free the reserved disk space if the disk is full. Return a deletion's write limit, or None if space is ample."""
    from relay.disk.room import FREE_BY_HAND, SpaceNeed, low_space_message, release_reserve_if_full
    from spark_jobs.upkeep.deletion.room import data_root_of, low_disk_write_limit_bytes

    folder = data_root_of(settings)
    release_reserve_if_full(folder)
    if lack := low_space_message(folder, SpaceNeed.LOG_RUNNING):
        raise StorageError(f"nothing was deleted, because the disk is full: {lack}; {FREE_BY_HAND}")
    return low_disk_write_limit_bytes(settings)


def _disk_space_text(room_bytes: int | None) -> str:
    if room_bytes is None:
        return "maintenance frees their disk space when the table snapshots expire"
    return "their disk space is free, and the tables' earlier snapshots are gone"


def _deletion_record_id(deletion: Deletion) -> str:
    """Return the id of a deletion's record. Repeating a command gives the same id, so records do not pile up."""
    given_end_ns = 0 if deletion.end_ns == deletion.at_ns else deletion.end_ns
    source = deletion.imported_from or deletion.source
    same = deletion.ticker, deletion.kind, deletion.period_seconds, deletion.start_ns, source
    return hashlib.sha256(repr((*same, given_end_ns)).encode()).hexdigest()[:16]


def _show_tables(settings: JobSettings, deletions: Sequence[Deletion]) -> None:
    names = dict.fromkeys(f"market.{name}" for one in deletions for name in one.tables)
    click.echo(f"this changes the tables in {redact(settings.tables().warehouse)}: {', '.join(names)}")


def _confirm_deletion(*, dry_run: bool, yes: bool) -> bool:
    if dry_run:
        click.echo("dry run: nothing was deleted")
        return False
    if not yes and not _ask_confirmation("Delete these rows?"):
        raise SettingsError("nothing was deleted; answer y, or pass --yes")
    return True


def _write_audit_entry(audit: AuditLog, action: str, who: str, detail: str) -> None:
    try:
        audit.require(action, who=who, detail=detail)
    except StorageError as error:
        raise StorageError(
            f"nothing was changed, because {error}; make it writable. It lies in keys_folder, or without keys beside "
            "checkpoint_folder"
        ) from error


def _require_finished_deletion(records: Mapping[str, Deletion], name: str) -> Deletion:
    if name not in records:
        raise SettingsError(f"expected an id that `relay data deletions` shows, got {name[:80]!r}")
    if records[name].is_retention:
        raise SettingsError(f"{name} follows the setting keep_days; change that instead")
    if not records[name].is_done:
        raise SettingsError(f"the deletion {name} is not finished; run it again first, or wait for maintenance")
    return records[name]


def _describe_deletion(one: Deletion) -> str:
    from relay.tables.rows.deleted import series_name

    if one.deleted_source:
        return f"{one.ticker}: the rows of {one.imported_from or one.source}"
    if one.is_retention:
        return f"all tickers {one.kind}: before {format_ns(one.end_ns)}"
    bounds = [time_ns for spans in (one.stored or {}).values() for span in spans for time_ns in span]
    series = ", ".join(sorted(one.stored or ())) or series_name(one.kind, one.period_seconds) or "all kinds"
    start_ns = min(bounds, default=one.start_ns)
    end_ns = max(bounds, default=one.end_ns)
    return f"{one.ticker} {series}: from {format_ns(start_ns)} to {format_ns(end_ns)}"


def _ask_confirmation(question: str) -> bool:
    try:
        return click.confirm(question, err=True)
    except click.Abort:
        return False


def _format_series_line(one: DeletedRows | LostRows) -> str:
    from relay.tables.rows.deleted import series_name

    what = series_name(one.kind, one.period_seconds)
    return f"{one.ticker} {what}: {one.rows:,} rows from {format_ns(one.span.start_ns)} to {format_ns(one.span.end_ns)}"


def _audit_log_and_actor(settings: JobSettings) -> tuple[AuditLog, str]:
    """Return the audit log and who is acting: an administrator's key, or an account that may change the keys.

    Raises:
        AccessError: the key is not an administrator's, or the account cannot write to the keys folder.
    """
    try:
        who = f"shell:{getpass.getuser()}"
    except KeyError, OSError:
        who = f"shell:{os.getuid()}"
    if (keys := settings.open_keys()) is None:
        return AuditLog(Path(settings.checkpoint_folder).absolute().parent / "audit"), who
    path = Path(os.environ.get("RELAY_CLIENT_KEY") or default_key_path())
    if path.is_file() and (caller := keys.table().by_key(KeyFile.read(path).public, time.time_ns())) is not None:
        caller.require(Role.ADMIN)
        who = str(caller)
    if not os.access(keys.path, os.W_OK):
        raise AccessError(f"a deletion is audited in {keys.path}, which cannot be written; run it as an administrator")
    return keys.audit, who
