"""``relay keys``: users, keys, passwords, tokens, limits and the audit log."""

from __future__ import annotations

import getpass
import json
import os
import re
import secrets
import sys
import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import partial, wraps
from pathlib import Path

import click
from rich.markup import escape
from rich.table import Table

from relay.access.admin import PARTS, Admin, describe_user, process_owning_key, split_key_name
from relay.access.files import write_private
from relay.access.folder import KeysFolder
from relay.access.key_file import default_key_path
from relay.access.table import Role, UserLimits
from relay.config import load_settings
from relay.config.default_folder import resolve_data_folder
from relay.errors import SettingsError
from relay.observability import configure_logging
from relay.observability.console import table_console
from relay.supervisor.settings import UpSettings
from relay.transport.curve import new_key_pair

__all__ = ["command"]

_PATH = click.Path(path_type=Path)
_DAYS = click.option("--days", type=click.IntRange(0, 36_500), default=0, help="Expire after this many days.")
_TICKERS = click.option("--tickers", help="Ticker list, such as '*.BINANCE,BTC/*'; '*' is all.")
_OUTPUT = click.option("--output", type=_PATH, help="Key file to write.  [default: USER-DEVICE.key]")
_STREAM = click.option("--stream", help="Apply the flags to this stream of the event log.")
_TOPIC = click.option("--topic", help="Apply the flags to this topic of the event log; may contain *.")


@click.group("keys")
@click.option("--folder", type=_PATH, help="Keys folder.  [default: RELAY_KEYS, or keys in the data folder]")
@click.option("--data", type=_PATH, help="Data folder of relay up.  [default: .data]")
@click.pass_context
def command(context: click.Context, folder: Path | None, data: Path | None) -> None:
    """Manage who may use the platform. Running processes apply a change within a second."""
    configure_logging(process="keys", level="WARNING")
    context.obj = partial(_open_admin, folder, data)


def _open_admin(folder: Path | None, data: Path | None) -> Admin:
    settings = load_settings(UpSettings, overrides={"keys_folder": folder, "data_folder": data})
    if not (settings.keys_folder or os.environ.get("RELAY_KEYS")):
        resolve_data_folder(settings, data)
    try:
        login = getpass.getuser()
    except KeyError, OSError:
        login = str(os.getuid())
    return Admin(KeysFolder(settings.keys_path()), f"shell:{login}")


def _pass_admin(function: Callable[..., None]) -> Callable[..., None]:
    """Open the keys only when a command runs: ``--help`` and ``request`` need no data folder."""

    @wraps(function)
    def run(**arguments: object) -> None:
        function(click.get_current_context().obj(), **arguments)

    return run


@command.command()
@click.option("--host", default="", help="This server's name as clients reach it; written into their key files.")
@click.option("--password-file", type=_PATH, help="File with root's password.  [default: a random one]")
@click.option("--if-missing", is_flag=True, help="If the keys exist, only allow the ingestor new log topics.")
@click.option("--no-install", is_flag=True, help="Do not make root's key this account's default key.")
@_pass_admin
def init(admin: Admin, host: str, password_file: Path | None, *, if_missing: bool, no_install: bool) -> None:
    """Create keys for the processes and the user root. From the next start on, every port requires a key."""
    if if_missing and admin.folder.table_path.exists():
        admin.allow_new_topics()
        return
    password = _password_from_line(password_file.read_text()) if password_file else secrets.token_urlsafe(18)
    admin.init(new_key_pair, root_password=password, host=host)
    key = replace(admin.add_key("root/local", new_key_pair()), host="127.0.0.1")
    key.write(admin.folder.root_key_path)
    click.echo(f"Created keys in {admin.folder.path}. Restart the platform if it is running.")
    if password_file is None:
        click.echo(f"Password of root for the web page, shown only once: {password}")
    if no_install or default_key_path().exists():
        click.echo(f"To connect as root: export RELAY_CLIENT_KEY={admin.folder.root_key_path}")
    else:
        key.write(default_key_path())
        click.echo(f"This account connects as root, with {default_key_path()}")


@command.command()
@click.argument("name", metavar="USER/DEVICE")
@click.option("--roles", help="Roles of a new user.  [default: read,subscribe,submit,triggers,events]")
@_TICKERS
@_DAYS
@_OUTPUT
@click.option("--public", help="Public key from `relay keys request`; prints the rest of that key file.")
@_pass_admin
def add(admin: Admin, /, name: str, days: int, output: Path | None, public: str | None, **rights: str | None) -> None:
    """Add a key, and its user if that is new, and write the key file. `--output -` prints it."""
    pair = (public, "") if public else new_key_pair()
    if public or output == Path("-"):
        click.echo(admin.add_key(name, pair, days=days, **_parse_list_options(rights)).text(), nl=False)
        return
    part = process_owning_key(name)
    path = admin.folder.part_key_path(part) if part and not output else _new_key_path(name, output)
    key = admin.add_key(name, pair, days=days, **_parse_list_options(rights))
    try:
        key.write(path)
    except OSError:
        admin.revoke(name, kinds=("keys", "tokens") if part else ("keys",))
        raise
    advice = "Its owner saves it as ~/.config/market-relay/client.key, with mode 600"
    click.echo(f"Wrote {path}. {f'The {part} reads it at its next start' if part else advice}.")


@command.command()
@click.argument("name", metavar="USER/DEVICE")
@_OUTPUT
def request(name: str, output: Path | None) -> None:
    """On the user's machine: create a key whose secret never leaves it."""
    split_key_name(name)
    (public, secret) = new_key_pair()
    path = _new_key_path(name, output)
    write_private(path, f'secret = "{secret}"\n')
    click.echo(f"Ask an operator to run this, and append its output to {path}:", err=True)
    click.echo(f"relay keys add {name} --public {public}")


@command.command("list")
@click.option("--parts", is_flag=True, help="Include the platform's own users.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON, including limits and permission flags.")
@_pass_admin
def list_users(admin: Admin, *, parts: bool, as_json: bool) -> None:
    """List users with their roles, tickers, keys and tokens."""
    users = {name: user for name, user in admin.folder.table().users.items() if parts or name not in PARTS}
    if as_json:
        click.echo(json.dumps([describe_user(name, user) for name, user in users.items()]))
        return
    table = Table("user", "roles", "tickers", "keys", "tokens", "password")
    now_ns = time.time_ns()
    for name, user in users.items():
        keys, tokens = (
            "\n".join(
                f"{n} ({'until' if one.is_valid(now_ns) else 'expired'} {one.expires:%F})" if one.expires else n
                for n, one in credentials.items()
            )
            for credentials in (user.keys, user.tokens)
        )
        tickers = escape(" ".join(user.tickers))
        table.add_row(name, " ".join(user.roles), tickers, keys, tokens, "set" if user.password else "")
    table_console().print(table)


@command.command()
@click.argument("name", metavar="USER[/NAME]")
@_pass_admin
def revoke(admin: Admin, name: str) -> None:
    """Remove a key or token, or a whole user with their triggers, and drop its connections."""
    admin.revoke(name)
    click.echo(f"Revoked {name}. It applies where /status shows access_version {admin.folder.table().version}.")


@command.command()
@click.argument("user")
@_pass_admin
def release(admin: Admin, user: str) -> None:
    """Allow a removed user's name again. Its next holder gets the remaining events and trigger notifications."""
    admin.release(user)


@command.command()
@click.argument("user")
@click.argument("rights", nargs=-1)
@_TICKERS
@click.option("--recipients", help="The other users that this one may send events to.")
@_STREAM
@_TOPIC
@_pass_admin
def allow(admin: Admin, /, user: str, rights: tuple[str, ...], stream: str, topic: str, **lists: str | None) -> None:
    """Grant roles or permission flags, or replace a user's ticker list."""
    fields = _parse_list_options(lists)
    if not (rights or fields):
        raise SettingsError(f"expected --tickers, --recipients, a permission flag or a role: {', '.join(Role)}")
    admin.grant(user, _split_comma_list(",".join(rights)), stream=stream, topic=topic, fields=fields)
    for unknown in sorted(set(_split_comma_list(lists["recipients"] or "")) - admin.folder.table().users.keys()):
        click.echo(f"warning: there is no user {unknown!r} yet; `relay keys list` shows them", err=True)


@command.command()
@click.argument("user")
@click.argument("rights", nargs=-1, required=True)
@_STREAM
@_TOPIC
@_pass_admin
def deny(admin: Admin, user: str, rights: tuple[str, ...], stream: str, topic: str) -> None:
    """Remove roles or permission flags."""
    admin.withdraw(user, _split_comma_list(",".join(rights)), stream=stream, topic=topic)


@command.command()
@click.argument("user")
@click.argument("limits", nargs=-1, metavar="[NAME=VALUE]...")
@_pass_admin
def limit(admin: Admin, user: str, limits: tuple[str, ...]) -> None:
    """Show or change a user's limits."""
    changes = dict(one.partition("=")[::2] for one in limits)
    if unknown := changes.keys() - UserLimits.model_fields.keys():
        raise SettingsError(f"unknown limit {min(unknown)!r}; expected one of {', '.join(UserLimits.model_fields)}")
    if changes:
        with admin.change(user, "limits_changed", " ".join(limits)) as fields:
            fields["limits"] |= changes
    for name, value in admin.user(user).limits:
        click.echo(f"{name}={value}")


@command.command()
@click.argument("user")
@click.option("--create", is_flag=True, help="Create the user, without roles.")
@_pass_admin
def password(admin: Admin, user: str, *, create: bool) -> None:
    """Set a password for the web page and the log server; prompts, or reads standard input."""
    is_typed = sys.stdin.isatty()
    text = click.prompt("Password", hide_input=True, confirmation_prompt=True) if is_typed else sys.stdin.readline()
    if create:
        admin.add_user(user, _password_from_line(text), roles=())
    else:
        admin.set_password(user, _password_from_line(text))


@command.command()
@click.argument("name", metavar="USER[/NAME]")
@_DAYS
@click.option("--monitor", is_flag=True, help="Create the user, allowed to read status pages and metrics only.")
@_pass_admin
def token(admin: Admin, name: str, days: int, *, monitor: bool) -> None:
    """Print a new personal access token, for HTTP and the log server."""
    user, _, label = name.partition("/")
    fields: dict[str, object] = {"roles": (), "permissions": {"server": ["read_servers"]}}
    click.echo(admin.add_token(user, label or "token", days=days, new_user=fields if monitor else None))


@command.command()
@click.option("--last", type=click.IntRange(0, 10**9), default=50, show_default=True, help="Entries to print.")
@_pass_admin
def audit(admin: Admin, last: int) -> None:
    """Verify the audit log's hash chain, and print its end. Exit code 1 if it was altered."""
    admin.folder.table()
    for entry in deque(admin.folder.audit.entries(), last):
        click.echo(json.dumps(entry))


def _split_comma_list(text: str) -> list[str]:
    return [name.strip() for name in text.split(",") if name.strip()]


def _parse_list_options(options: dict[str, str | None]) -> dict[str, object]:
    for pattern in _split_comma_list(options.get("tickers") or ""):
        if re.search("[a-z]", pattern) or not re.search(r"[*?\[]|/.+\.", pattern):
            advice = "use upper case and name the exchange, as in BTC/USDT.BINANCE or BTC/USDT.*"
            click.echo(f"warning: {pattern!r} matches no ticker; {advice}", err=True)
    return {name: _split_comma_list(text) for name, text in options.items() if text is not None}


def _new_key_path(name: str, output: Path | None) -> Path:
    path = output or Path("{}-{}.key".format(*split_key_name(name)))
    if path.exists():
        raise SettingsError(f"{path} exists; move it away, or name another file with --output")
    # Test the path before changing the table. Otherwise a retry would find the user that the first try created.
    write_private(path, "")
    path.unlink()
    return path


def _password_from_line(line: str) -> str:
    text = line.rstrip("\r\n")
    if len(text) < 12:
        click.echo("warning: a password of fewer than 12 characters is easy to guess", err=True)
    return text
