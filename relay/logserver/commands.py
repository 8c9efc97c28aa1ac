"""``relay log``."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import wraps
from itertools import islice
from os import fsencode
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.config.default_folder import default_data_folder
from relay.config.descriptors import allow_descriptors
from relay.errors import PeerError, RetryableError, SettingsError, StorageError
from relay.eventlog.port import HELD_MS, is_held
from relay.logserver.acknowledge import acknowledge
from relay.logserver.cli import require_accelerator

if TYPE_CHECKING:
    from relay_accel.log import Log, Message, RemoteLog, Subscriber

__all__ = ["command"]

_LINE_BYTES_MAX = 96 << 20
_DESCRIPTORS = 1 << 22
_ADVICE = {
    "LOGIN_FAILED": "; the login comes from --user NAME, or from EVENTLOG_URL=tcp://NAME@HOST:PORT?token=TOKEN",
    "NOT_FOUND": "; `relay log list` shows the topics",
    "OFFSET_OUT_OF_RANGE": "; --from first starts at the oldest message",
}
_json = click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")


def _resolve_log_folder(_context: click.Context, _option: click.Parameter, given: Path | None) -> Path:
    if given is not None:
        return given
    folder = default_data_folder("eventlog")
    click.echo(f"folder of the log: {folder.resolve()}", err=True)
    return folder


_folder = click.option(
    "--data",
    type=click.Path(path_type=Path),
    callback=_resolve_log_folder,
    help="The folder.  [default: .data/eventlog]",
)


@click.group("log")
def command() -> None:
    """Create, fill, read, change and repair topics of the embedded event log, and acknowledge a replaced log."""


command.add_command(acknowledge)


@contextmanager
def _translated_errors(busy_advice: str = "; reach a running server with --server") -> Iterator[None]:
    require_accelerator()
    from relay_accel import AccelError

    allow_descriptors(_DESCRIPTORS)
    try:
        yield
    except BrokenPipeError:
        raise
    except ConnectionError as error:
        raise RetryableError(
            f"{error}; start `relay eventlog`, or give --server or --data", code="UNAVAILABLE"
        ) from error
    except AccelError as error:
        if error.code in ("DAMAGED", "LOCK_BUSY", "NO_SPACE", "SYSTEM"):
            advice = busy_advice if error.code == "LOCK_BUSY" else ""
            raise StorageError(f"{error}{advice}") from error
        kind = SettingsError if error.code in ("INVALID_ARGUMENT", "NOT_INSTALLED") else PeerError
        advice = "" if str(error).startswith("group ") else _ADVICE.get(error.code, "")
        raise kind(f"{error}{advice}", code=error.code) from error


def _require_log(folder: Path) -> None:
    if not (folder / "catalog").is_dir():
        if any(folder.glob("*-*/synced")):
            raise StorageError(f"{folder} has partitions but no catalog; run `relay log repair --data {folder}`")
        inner = folder / "eventlog"
        advice = f"; use --data {inner}" if (inner / "catalog").is_dir() else ""
        raise SettingsError(f"expected the folder of a log, but {folder} holds none{advice}")


def _pass_open_log(function: Callable[..., None]) -> Callable[..., None]:
    @click.option(
        "--server", envvar="EVENTLOG_URL", show_envvar=True, help="The server's URL.  [default: 127.0.0.1:9092]"
    )
    @click.option("--user", help="Log in, and ask for the password.")
    @click.option("--data", type=click.Path(path_type=Path), help="Open this folder instead of connecting to a server.")
    @wraps(function)
    def run(server: str | None, user: str | None, data: Path | None, **arguments: Any) -> None:
        with _translated_errors():
            from relay_accel.log import Log, RemoteLog

            if data and function.__name__ != "create":
                _require_log(data)
            password = click.prompt("Password", hide_input=True, err=True) if user else None
            # Disable the default retention: the server's defaults are unknown here, so ours must not expire any record.
            with (
                Log(data, topic_defaults={"retention.ms": -1})
                if data
                else RemoteLog(server or "127.0.0.1:9092", user=user, password=password)
            ) as log:
                function(log, **arguments)

    return run


def _parse_pairs(_: object, __: object, given: Sequence[str]) -> dict[str, str]:
    if any("=" not in pair for pair in given):
        raise click.BadParameter("expected NAME=VALUE")
    return dict(pair.split("=", 1) for pair in given)


def _escape_unprintable(text: str) -> str:
    return "".join(letter if letter.isprintable() else repr(letter)[1:-1] for letter in text)


def _print_rows(columns: Sequence[str], rows: Iterable[Sequence[object]], as_json: bool) -> None:
    if as_json:
        for row in rows:
            click.echo(json.dumps(dict(zip(columns, row, strict=True))))
        return
    lines = [["-" if cell is None else _escape_unprintable(str(cell)) for cell in row] for row in (columns, *rows)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        click.echo("  ".join(map(str.ljust, line, widths, strict=False)).rstrip())


@command.command()
@click.argument("topic")
@click.option("--partitions", type=click.IntRange(1, 1000), default=1, show_default=True, help="Number of partitions.")
@click.option("--set", "settings", multiple=True, callback=_parse_pairs, metavar="NAME=VALUE", help="A topic setting.")
@_pass_open_log
def create(log: Log | RemoteLog, topic: str, partitions: int, settings: dict[str, str]) -> None:
    """Create a topic."""
    log.create_topic(topic, partitions=partitions, settings=settings)


@command.command()
@click.argument("topic")
@click.confirmation_option(prompt="Delete the topic and all its messages?")
@_pass_open_log
def delete(log: Log | RemoteLog, topic: str) -> None:
    """Delete a topic and its messages."""
    log.delete_topic(topic)


@command.command("list")
@click.option("--stream", help="Only the topics of this stream.")
@_json
@_pass_open_log
def list_topics(log: Log | RemoteLog, stream: str | None, as_json: bool) -> None:
    """List the partitions of all topics, with their first and next offsets."""
    rows = [(t.name, n, p.start, p.end) for t in log.topics(stream=stream) for n, p in enumerate(t.partitions)]
    _print_rows(("topic", "partition", "start", "end"), rows, as_json)


@command.command()
@click.argument("topic")
@click.argument("messages", nargs=-1)
@click.option("--key", help="The messages' key, which chooses their partition.")
@click.option("--partition", type=int, help="Write to this partition.")
@click.option(
    "--header", "headers", multiple=True, callback=_parse_pairs, metavar="NAME=VALUE", help="A message header."
)
@_pass_open_log
def append(log: Log | RemoteLog, topic: str, messages: Sequence[str], key: str | None, **options: Any) -> None:
    """Append MESSAGES, or else each line of standard input."""
    from relay_accel.log import Publisher

    lines = (line.removesuffix(b"\n") for line in iter(lambda: sys.stdin.buffer.readline(_LINE_BYTES_MAX), b""))
    publisher = Publisher(log, topic)
    try:
        with publisher:
            for value in map(fsencode, messages) if messages else lines:
                publisher.publish(value, key=None if key is None else fsencode(key), **options)
    finally:
        click.echo(f"stored {publisher.stats()['messages']}", err=True)


@command.command()
@click.argument("topic")
@click.option("--from", "start", help="first, end, an offset, -N for the last N, or an ISO time.  [default: -10]")
@click.option("--group", help="Continue from this group's offsets, and commit what is printed.")
@click.option("--count", type=click.IntRange(0, 1 << 62), help="Stop after this many messages.")
@click.option("--follow", "-f", is_flag=True, help="Wait for new messages.")
@_json
@_pass_open_log
def tail(
    log: Log | RemoteLog,
    topic: str,
    start: str | None,
    group: str | None,
    count: int | None,
    follow: bool,
    as_json: bool,
) -> None:
    """Print the messages of each partition of a topic."""
    from relay.logserver.transports.http_api import message_json
    from relay_accel.log import Subscriber

    auto_commit: Any = "after" if group else "off"
    with Subscriber(log, topic, group=group, auto_commit=auto_commit, commit_every=1000, commit_interval=0.5) as reader:
        if not group:
            _seek(reader, start or "-10")
        elif start:
            if len(reader.positions()) < log.partition_count(topic):
                raise PeerError("the group has other members; stop them before moving it", code="GROUP_IN_USE")
            _seek(reader, start)
            reader.commit()
        ends = [partition.end for partition in log.topic(topic).partitions]
        for message in islice(reader if follow else _read_until(reader, ends), count):
            if as_json:
                click.echo(json.dumps(message_json(message)))
            else:
                value = message.value or b""
                click.echo(
                    _escape_unprintable(value.decode(errors="backslashreplace")) if sys.stdout.isatty() else value
                )


def _seek(reader: Subscriber, start: Any) -> None:
    try:
        if start in ("first", "end"):
            reader.seek(start)
        elif start.removeprefix("-").isdecimal():
            reader.seek("end" if start == "-0" else int(start))
        else:
            moment = datetime.fromisoformat(start)
            elapsed = moment.replace(tzinfo=moment.tzinfo or UTC) - datetime.fromtimestamp(0, UTC)
            reader.seek_to_timestamp(elapsed // timedelta(microseconds=1) * 1000)
    except ValueError as error:
        raise click.UsageError(f"expected --from first, end, a number or an ISO time, got {start[:50]!r}") from error


def _read_until(reader: Subscriber, ends: list[int]) -> Iterator[Message]:
    if not reader.positions():
        raise PeerError("the group has other members; use --follow to share the topic with them", code="GROUP_IN_USE")
    while any(index < len(ends) and offset < ends[index] for (_, index), offset in reader.positions().items()):
        if message := reader.poll():
            yield message


@command.command()
@_json
@_pass_open_log
def groups(log: Log | RemoteLog, as_json: bool) -> None:
    """Show the consumer groups: offsets, lag, and which member reads which partition."""
    found = log.groups()
    rows = list[Sequence[object]]()
    ends = {(topic.name, n): part.end for topic in log.topics() for n, part in enumerate(topic.partitions)}
    for group in found:
        owners = {
            (t, n): member.id for member in group.members for t, owned in member.assignment.items() for n in owned
        }
        for place in sorted(owners.keys() | group.offsets.keys()):
            offset = group.offsets.get(place)
            lag = ends[place] - offset if offset is not None and place in ends else None
            rows.append((group.name, group.state, *place, offset, lag, owners.get(place)))
        idle = [member.id for member in group.members if member.id not in owners.values()]
        rows += [(group.name, group.state, None, None, None, None, member) for member in idle]
    _print_rows(("group", "state", "topic", "partition", "offset", "lag", "member"), rows, as_json)


@command.command("delete-group")
@click.argument("group")
@click.confirmation_option(prompt="Delete the group's offsets?")
@_pass_open_log
def delete_group(log: Log | RemoteLog, group: str) -> None:
    """Delete the offsets of a group that has no members."""
    log.delete_group(group)


@command.command()
@click.argument("topic")
@click.option("--partitions", type=click.IntRange(1, 1_000_000), help="Add partitions until there are this many.")
@click.option("--set", "settings", multiple=True, callback=_parse_pairs, metavar="NAME=VALUE", help="A topic setting.")
@click.option("--release", is_flag=True, help="Delete by age alone again, also what no job has stored.")
@_pass_open_log
def alter(
    log: Log | RemoteLog, topic: str, partitions: int | None, settings: dict[str, str], release: bool = False
) -> None:
    """Change a topic's settings, or add partitions. With more partitions, a key may move to another."""
    if partitions is None and not settings and not release:
        raise click.UsageError("expected --set or --partitions, or --release")
    current = log.partition_count(topic)
    if partitions is not None and not current <= partitions <= current + 1000:
        reason = "partitions cannot be removed" if partitions < current else "add at most 1,000 at a time"
        raise click.UsageError(f"expected --partitions from {current} to {current + 1000}, got {partitions}; {reason}")
    wanted = settings.get("retention.ms", "")
    found_ms = int(log.topic(topic).settings.get("retention.ms", 0))
    if is_held(found_ms) and release:
        settings.setdefault("retention.ms", str(found_ms - HELD_MS))
    elif is_held(found_ms) and wanted.isdecimal() and int(wanted) < HELD_MS:
        settings["retention.ms"] = str(HELD_MS + int(wanted))
        click.echo(f"the jobs apply this to what they have stored of {topic}; if none does, add --release", err=True)
    log.update_topic(topic, partitions=None if partitions == current else partitions, settings=settings)


@command.command("settings")
@click.argument("topic")
@_json
@_pass_open_log
def show_settings(log: Log | RemoteLog, topic: str, as_json: bool) -> None:
    """Show a topic's settings. With --data, the server's defaults are not known."""
    _print_rows(("setting", "value"), sorted(log.topic(topic).settings.items()), as_json)


@command.command()
@click.argument("topic")
@click.option("--partition", type=click.IntRange(0, 1_000_000), help="Only this partition.")
@click.option("--before", type=click.IntRange(0, 1 << 62), help="Only the messages before this offset.")
@click.confirmation_option(prompt="Delete the messages?")
@_pass_open_log
def purge(log: Log | RemoteLog, topic: str, partition: int | None, before: int | None) -> None:
    """Delete a topic's messages. The topic stays, and its offsets keep counting."""
    for index, found in enumerate(log.topic(topic).partitions):
        if before is not None and partition in (None, index) and before > found.end:
            raise click.UsageError(f"expected --before up to {found.end}, the end of partition {index}, got {before}")
    log.delete_records(topic, partition=partition, before=before)


@command.command()
@_json
@_pass_open_log
def sizes(log: Log | RemoteLog, as_json: bool) -> None:
    """Show the bytes that each partition takes."""
    from relay_accel.log import RemoteLog

    if isinstance(log, RemoteLog):
        found = log.sizes()
    else:
        found = {(topic.name, n): part.size for topic in log.topics() for n, part in enumerate(topic.partitions)}
    _print_rows(("topic", "partition", "bytes"), [(*place, size) for place, size in sorted(found.items())], as_json)


def _require_server(log: Log | RemoteLog) -> RemoteLog:
    from relay_accel.log import RemoteLog

    if not isinstance(log, RemoteLog):
        raise click.UsageError("only a running server has this; use --server instead of --data")
    return log


@command.command()
@_json
@_pass_open_log
def clients(log: Log | RemoteLog, as_json: bool) -> None:
    """List the server's connections, including this command's."""
    _print_rows(("client", "server"), _require_server(log).clients().items(), as_json)


@command.command()
@_json
@_pass_open_log
def stats(log: Log | RemoteLog, as_json: bool) -> None:
    """Show the server's counters since its start."""
    _print_rows(("counter", "value"), _require_server(log).stats().items(), as_json)


@command.command()
@_folder
@click.option("--dry-run", is_flag=True, help="Only report what is damaged and what would be lost.")
def repair(data: Path, dry_run: bool) -> None:
    """Repair a stopped log: keep every readable message at its offset, and report what is lost."""
    with _translated_errors(busy_advice=""):
        from relay_accel import log

        if not any(data.glob("*-*/synced")):
            _require_log(data)
        findings = log.repair(data, dry_run=dry_run)
    for finding in findings:
        click.echo(finding)
    outcome = "dry run: nothing was changed" if dry_run else "the log is repaired"
    click.echo(outcome if findings else "nothing is damaged")


@command.command()
@_folder
def verify(data: Path) -> None:
    """Check every batch in a log's folder, also while a server runs. Exits with 1 if any is damaged."""
    with _translated_errors():
        from relay_accel import log

        _require_log(data)
        found = log.verify(data)
    for damage in found.damage:
        click.echo(damage.description)
    click.echo(f"segments: {found.segments}, intact records: {found.records}, damaged places: {len(found.damage)}")
    if found.damage:
        remedy = f"relay log repair --data {shlex.quote(str(data))}"
        raise StorageError(f"the log is damaged; restore the files from a backup, or stop it and run `{remedy}`")
