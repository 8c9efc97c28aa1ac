"""Changes to the access table, shared by ``relay keys`` and the HTTP API."""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any, get_args

from pydantic import TypeAdapter, ValidationError

from relay.access.files import write_private
from relay.access.folder import KeysFolder
from relay.access.key_file import KeyFile
from relay.access.passwords import ScramVerifier, token_hash
from relay.access.permissions import GlobalFlag, Permissions
from relay.access.table import CLIENT_ROLES, LOCAL, AccessTable, Key, Label, Role, Token, User, UserLimits, UserName
from relay.errors import SettingsError
from relay.model.kinds.registry import LOG_TOPICS

__all__ = ["PARTS", "Admin", "describe_user", "process_owning_key", "split_key_name"]

_SERVERS = ("gateway", "manager", "reader")
_PROCESS_KEY_LABEL = "part"
_LOG_CLIENT_PERMISSIONS = Permissions(server=("read_topics", "poll_messages", "send_messages"))
_MARKET_TOPICS = tuple(
    f"*{topic}" for topic in (*LOG_TOPICS, "market-ohlc", "market-past", "symbol-metadata", "market-ticker")
)
PARTS: dict[str, tuple[tuple[Role, ...], Permissions]] = {
    "gateway": ((Role.GATEWAY,), Permissions()),
    "manager": ((), _LOG_CLIENT_PERMISSIONS),
    "reader": ((), Permissions()),
    "job": ((Role.JOB,), Permissions(server=("manage_topics", "poll_messages", "send_messages"))),
    "ingestor": (
        (Role.INGEST,),
        Permissions(server=("read_topics",), topics=dict.fromkeys(_MARKET_TOPICS, ("send_messages",))),
    ),
    "web": ((*CLIENT_ROLES, Role.PROXY), Permissions(server=("read_servers",))),
    "supervisor": ((), Permissions(server=("read_servers",))),
}
KeyPair = tuple[str, str]


class Admin:
    """Changes the access table on behalf of ``who``.

    An invalid change raises :class:`SettingsError` and stores nothing.
    """

    def __init__(self, folder: KeysFolder, who: str) -> None:
        self.folder = folder
        self._who = who

    def init(self, new_pair: Callable[[], KeyPair], *, root_password: str, host: str = "") -> None:
        """Create the server processes' keys and the user ``root``.

        The access table is written last, so an interrupted run can be repeated.
        """
        if self.folder.table_path.exists():
            raise SettingsError(f"{self.folder.path} already holds keys; add one with `relay keys add USER/DEVICE`")
        if not re.fullmatch(r"[\w.-]*|\[[0-9a-fA-F:.]+\]", host, re.ASCII):
            raise SettingsError(
                f"expected a host such as relay.example.org or 192.0.2.7, got {host[:100]!r}; leave out scheme and port"
            )
        root = User(mark=_new_user_tag(), roles=(*CLIENT_ROLES, Role.ADMIN), password=ScramVerifier.of(root_password))
        users = {"root": root}
        pairs = {part: new_pair() for part in PARTS}
        servers = {part: pairs[part][0] for part in _SERVERS}
        self.folder.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        for part, (roles, permissions) in PARTS.items():
            key = KeyFile(
                f"{part}/{_PROCESS_KEY_LABEL}", *pairs[part], _new_user_tag(), servers, password=secrets.token_hex(32)
            )
            key.write(self.folder.part_key_path(part))
            users[part] = User(
                mark=key.mark,
                roles=roles,
                limits=UserLimits.unlimited(),
                permissions=permissions,
                password=ScramVerifier.of(key.password),
                keys={_PROCESS_KEY_LABEL: Key(public=key.public)},
                tokens={_PROCESS_KEY_LABEL: Token(sha256=token_hash(key.password))},
            )
        write_private(self.folder.cluster_secret_path, secrets.token_hex(32))
        self.folder.write(AccessTable(version=1, host=host, users=users))
        self.folder.audit.record("keys_created", who=self._who)

    def allow_new_topics(self) -> list[str]:
        """Grant the ingestor the market topics that were added after the keys were created; return those topics.

        A permission that was deliberately withdrawn is not granted again; its topic is still listed in the access
        table.
        """
        ingestor = self.folder.table().users.get("ingestor")
        if ingestor is None:
            return []
        held = ingestor.permissions
        new = [
            topic
            for topic in _MARKET_TOPICS
            if topic not in held.topics and not held.allows("send_messages", topic=topic.removeprefix("*"))
        ]
        if new:
            with self.change("ingestor", "granted", " ".join(["send_messages", *new])) as user:
                user["permissions"]["topics"] |= dict.fromkeys(new, ("send_messages",))
        return new

    def add_key(self, name: str, pair: KeyPair, *, days: int = 0, **fields: object) -> KeyFile:
        """Add the key ``user/device``. A new user is created, with these fields of :class:`User`."""
        owner, device = split_key_name(name)
        password = secrets.token_hex(32) if process_owning_key(name) else ""
        if owner in PARTS and owner != "ingestor" and device != _PROCESS_KEY_LABEL:
            raise SettingsError(f"the user {owner} is a part of the platform and has its rights; choose another name")
        with self.folder.edit("key_added", who=self._who, detail=_format_audit_detail(name, fields)) as users:
            keyless = [part for part in _SERVERS if part in users and not users[part]["keys"]]
            if keyless and owner not in _SERVERS:
                raise SettingsError(
                    f"a key file needs the key of the {keyless[0]}, which is revoked; run: "
                    f"relay keys add {keyless[0]}/{_PROCESS_KEY_LABEL}"
                )
            if owner not in users:
                users[owner] = _new_user(owner, fields)
            elif fields:
                raise SettingsError(f"all keys of {owner} share its rights; change them with `relay keys allow`")
            if device in users[owner]["keys"]:
                raise SettingsError(f"the key {name} exists; revoke it first, or choose another device name")
            users[owner]["keys"][device] = {"public": pair[0], "expires": _expiry(days)}
            if password:
                users[owner]["password"] = ScramVerifier.of(password)
                users[owner]["tokens"][device] = {"sha256": token_hash(password), "expires": _expiry(days)}
        table = self.folder.table()
        servers = {n: key.public for n, user in table.users.items() if n in _SERVERS for key in user.keys.values()}
        return KeyFile(name, *pair, table.users[owner].mark, servers, "" if password else table.host, password)

    def add_user(self, name: str, password: str | None, **fields: object) -> None:
        """Create a user without a key."""
        with self.folder.edit("user_added", who=self._who, detail=_format_audit_detail(name, fields)) as users:
            if name in users:
                raise SettingsError(f"the user {name} exists")
            users[name] = _new_user(name, fields) | (
                {} if password is None else {"password": ScramVerifier.of(password)}
            )

    @contextmanager
    def change(self, name: str, action: str, detail: str = "") -> Iterator[dict[str, Any]]:
        """Yield a user's fields for editing."""
        with self.folder.edit(action, who=self._who, detail=f"{name} {detail}".strip()) as users:
            yield _require_entry(users, name, "user")

    def update(self, name: str, **fields: object) -> None:
        """Replace fields of a user."""
        with self.change(name, "user_changed", _format_audit_detail("", fields)) as user:
            user.update(fields)

    def user(self, name: str) -> User:
        """Return a user that must exist."""
        user: User = _require_entry(self.folder.table().users, name, "user")
        return user

    def grant(self, name: str, rights: list[str], *, stream: str, topic: str, fields: dict[str, object]) -> None:
        """Add roles and permission flags, and replace other fields, in one change."""
        with self.change(
            name, "granted", _format_audit_detail(" ".join([*rights, stream or topic or ""]), fields)
        ) as user:
            user.update(fields)
            for right in rights:
                holder, field = _locate_right(user, right, stream, topic)
                holder[field] = [*dict.fromkeys([*holder.get(field, ()), right])]

    def withdraw(self, name: str, rights: list[str], *, stream: str, topic: str) -> None:
        """Remove roles and permission flags."""
        with self.change(name, "withdrawn", " ".join([*rights, stream or topic or ""])) as user:
            for right in rights:
                holder, field = _locate_right(user, right, stream, topic)
                if right not in holder.get(field, ()):
                    raise SettingsError(f"{name} does not have {right} there; see `relay keys list --json`")
                holder[field] = [held for held in holder[field] if held != right]

    def set_password(self, name: str, password: str) -> None:
        """Set a password, which ends the user's web sessions."""
        with self.change(name, "password_changed") as user:
            user["password"] = ScramVerifier.of(password)

    def add_token(self, name: str, label: str, *, days: int = 0, new_user: dict[str, object] | None = None) -> str:
        """Return a new token; only its hash is stored. ``new_user`` holds the fields of a user to create with it."""
        token = secrets.token_hex(32)
        detail = _format_audit_detail(f"{name} {label}", new_user or {})
        with self.folder.edit("token_added", who=self._who, detail=detail) as users:
            if new_user is not None:
                if name in users:
                    raise SettingsError(f"the user {name} exists; leave out --monitor to give it another token")
                users[name] = _new_user(name, new_user) | {"tokens": {}}
            user = _require_entry(users, name, "user")
            if label in user["tokens"]:
                raise SettingsError(f"the token {name}/{label} exists; revoke it first, or choose another name")
            user["tokens"][label] = {"sha256": token_hash(token), "expires": _expiry(days)}
        return token

    def revoke(self, name: str, *, kinds: tuple[str, ...] = ("keys", "tokens")) -> None:
        """Remove the key and token ``user/label``, or a whole user."""
        owner, slash, label = name.partition("/")
        with self.folder.edit("revoked", who=self._who, detail=name) as users:
            user = _require_entry(users, owner, "user")
            if slash:
                _require_entry({one: kind for kind in kinds for one in user[kind]}, label, "key or token")
                for kind in kinds:
                    user[kind].pop(label, None)
                if process_owning_key(name):
                    # Remove the process's password too. The revoked key file contains it, and it would still give
                    # access to the event log.
                    user["password"] = None
            elif owner in ("root", *PARTS):
                raise SettingsError(f"the user {owner} is built in; revoke single keys with {owner}/NAME")
            else:
                del users[owner]
                for other in users.values():
                    other["recipients"] = [one for one in other["recipients"] if one != owner]

    def release(self, name: str) -> None:
        """Let a new user take the name of a removed one."""
        if name not in self.folder.table().removed:
            raise SettingsError(f"expected the name of a removed user, got {name[:60]!r}")
        with self.folder.edit("name_released", who=self._who, detail=name, release=name):
            pass

    def remove_expired_tokens(self, now_ns: int) -> None:
        """Rewrite the table if it holds expired tokens; every edit drops them."""
        users = self.folder.table().users.items()
        if expired := [f"{n}/{label}" for n, u in users for label, one in u.tokens.items() if not one.is_valid(now_ns)]:
            with self.folder.edit("tokens_expired", who=self._who, detail=" ".join(expired)):
                pass


def describe_user(name: str, user: User) -> dict[str, Any]:
    """Return a user's fields as JSON values, without the password's and the tokens' hashes."""
    shown = user.model_dump(mode="json", exclude={"password": True, "tokens": {"__all__": {"sha256"}}})
    return {"name": name, **shown, "has_password": user.password is not None}


def split_key_name(name: str) -> tuple[str, str]:
    """Return the user and the device of a valid key name."""
    owner, _, device = name.partition("/")
    if not device:
        raise SettingsError(f"expected a key name such as alice/laptop, got {name[:100]!r}")
    try:
        return TypeAdapter(tuple[UserName, Label]).validate_python((owner, device))
    except ValidationError as error:
        raise SettingsError(error.errors()[0]["msg"].removeprefix("Value error, ")) from None


def process_owning_key(name: str) -> str:
    """Return the name of the platform process that owns the key ``name``; empty for any other key."""
    owner, _, device = name.partition("/")
    return owner if owner in PARTS and device == _PROCESS_KEY_LABEL else ""


def _locate_right(user: dict[str, Any], right: str, stream: str, topic: str) -> tuple[dict[str, Any], str]:
    if stream and topic:
        raise SettingsError("expected either a stream or a topic, got both")
    if stream or topic:
        return user["permissions"]["streams" if stream else "topics"], stream or topic
    if right in tuple(Role):
        return user, "roles"
    if right not in (flags := get_args(GlobalFlag)):
        raise SettingsError(
            f"expected a role ({', '.join(Role)}) or a permission flag ({', '.join(flags)}), got {right[:60]!r}; "
            "other flags need --stream or --topic"
        )
    return user["permissions"], "server"


def _new_user_tag() -> str:
    return secrets.token_hex(8)[:15]


def _new_user(name: str, fields: dict[str, object]) -> dict[str, Any]:
    if name == LOCAL.name:
        raise SettingsError(f"the name {name} is reserved for platforms without keys; choose another")
    return {"mark": _new_user_tag(), "roles": CLIENT_ROLES, "keys": {}, **fields}


def _require_entry(known: dict[str, Any], name: str, what: str) -> Any:
    if name not in known:
        raise SettingsError(f"there is no {what} {name[:60]!r}; `relay keys list` shows them")
    return known[name]


def _expiry(days: int) -> datetime | None:
    return datetime.now(UTC).replace(microsecond=0) + timedelta(days=days) if days else None


def _format_audit_detail(name: str, fields: dict[str, object]) -> str:
    return " ".join([name, *(f"{field}={value}" for field, value in fields.items())]).strip()
