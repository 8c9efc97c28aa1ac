"""The access table and its checks; no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from fnmatch import fnmatchcase
from functools import cached_property
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, AwareDatetime, BaseModel, Field, PositiveInt, model_validator

from relay.access.owners import extract_owner_tag
from relay.access.passwords import ScramVerifier, token_hash
from relay.access.permissions import GlobalFlag, Permissions
from relay.errors import AccessError
from relay.protocol.codes import ErrorCode

__all__ = ["CLIENT_ROLES", "LOCAL", "AccessTable", "Caller", "Key", "Role", "Token", "User", "UserLimits"]


def _name_validator(what: str, length_min: int) -> AfterValidator:
    def check(name: str) -> str:
        if len(name) < length_min or not re.fullmatch("[a-z0-9][a-z0-9_.-]{0,49}", name):
            raise ValueError(
                f"expected a {what} name of {length_min} to 50 lower-case letters, digits, '_', '.' or '-' that starts "
                f"with a letter or digit, found {name[:60]!r}; choose another name"
            )
        return name

    return AfterValidator(check)


UserName = Annotated[str, _name_validator("user", 3)]
Label = Annotated[str, _name_validator("device or token", 1)]
Mark = Annotated[str, Field(pattern="^[0-9a-f]{15}$")]
_DUMMY_VERIFIER = ScramVerifier(salt="00", iterations=16_384, stored_key="0" * 128, server_key="0" * 128)


class Role(StrEnum):
    """What a user may do; docs/security.md lists the details."""

    READ = "read"
    SUBSCRIBE = "subscribe"
    SUBMIT = "submit"
    TRIGGERS = "triggers"
    EVENTS = "events"
    ADMIN = "admin"
    INGEST = "ingest"
    GATEWAY = "gateway"
    JOB = "job"
    PROXY = "proxy"


CLIENT_ROLES = (Role.READ, Role.SUBSCRIBE, Role.SUBMIT, Role.TRIGGERS, Role.EVENTS)


class UserLimits(BaseModel, frozen=True, extra="forbid"):
    """Limits of one user."""

    requests_per_second: PositiveInt = 20
    request_burst: PositiveInt = 100
    running: PositiveInt = 32
    rows_per_day: PositiveInt = 50_000_000
    trades_per_day: PositiveInt = 500_000_000
    live_tickers: PositiveInt = 500
    feeds: PositiveInt = 10_000
    subscriptions: PositiveInt = 20_000
    triggers: PositiveInt = 1_000
    connections: PositiveInt = 16
    reads: PositiveInt = 2
    read_bytes_per_day: PositiveInt = 20_000_000_000
    events_per_second: PositiveInt = 1_000

    @classmethod
    def unlimited(cls) -> UserLimits:
        """Return limits that are never reached."""
        return cls(**dict.fromkeys(cls.model_fields, 10**15))


class _Expiring(BaseModel, frozen=True, extra="forbid"):
    expires: AwareDatetime | None = None

    def is_valid(self, now_ns: int) -> bool:
        return self.expires is None or now_ns < self.expires.timestamp() * 1e9


class Key(_Expiring, frozen=True):
    """The public half of one device's CURVE key pair, in hex."""

    public: str = Field(pattern="^[0-9a-f]{64}$")


class Token(_Expiring, frozen=True):
    """A personal access token."""

    sha256: str = Field(pattern="^[0-9a-f]{64}$", repr=False)


class User(BaseModel, frozen=True, extra="forbid"):
    """A person or a platform process. ``recipients`` are the other users that it may send events to."""

    mark: Mark
    roles: tuple[Role, ...] = ()
    tickers: tuple[Annotated[str, Field(min_length=1, max_length=200)], ...] = ("*",)
    recipients: tuple[UserName, ...] = ()
    limits: UserLimits = UserLimits()
    permissions: Permissions = Permissions()
    password: ScramVerifier | None = None
    keys: dict[Label, Key] = {}
    tokens: dict[Label, Token] = Field(default={}, max_length=100)


@dataclass(frozen=True, slots=True)
class Caller:
    """An authenticated user, and the key or token that was used. Each ``require`` raises :class:`AccessError`."""

    name: str
    user: User
    credential: str = ""

    def __str__(self) -> str:
        return f"{self.name}/{self.credential}" if self.credential else self.name

    def has_any(self, roles: Iterable[Role]) -> bool:
        """Return whether the user has one of the roles."""
        return any(role in self.user.roles for role in roles)

    def require(self, role: Role) -> None:
        """Raise unless the user has the role."""
        if role not in self.user.roles:
            raise AccessError(
                f"{self.name} lacks the role {role}; an operator can grant it: relay keys allow {self.name} {role}"
            )

    @property
    def has_all_tickers(self) -> bool:
        """Whether the user may use every ticker."""
        return "*" in self.user.tickers

    def may_use(self, ticker: str) -> bool:
        """Check a ticker in the unified form against the ticker list."""
        return any(fnmatchcase(ticker, pattern) for pattern in self.user.tickers)

    def may_use_exchange(self, exchange: str) -> bool:
        """Return whether the ticker list covers a whole exchange."""
        return self.has_all_tickers or f"*.{exchange}" in self.user.tickers

    def require_ticker(self, ticker: str) -> None:
        """Raise unless the user may use the ticker, which must be in the unified form."""
        if not self.may_use(ticker):
            raise self.outside_ticker_list_error(ticker)

    def outside_ticker_list_error(self, what: str) -> AccessError:
        """Return the error for something that the ticker list does not cover."""
        return AccessError(
            f"{what[:200]} is outside the ticker list of {self.name} ({', '.join(self.user.tickers)[:200]}); "
            f"an operator can change it: relay keys allow {self.name} --tickers LIST"
        )

    def require_own_id(self, private_id: str) -> None:
        """Raise unless a request, client, trigger or user id belongs to this user, or the user is a proxy."""
        if extract_owner_tag(private_id) != self.user.mark and Role.PROXY not in self.user.roles:
            raise AccessError(f"the id {private_id[:40]!r} does not belong to {self.name} (mark {self.user.mark})")

    def may_notify(self, recipient: str) -> bool:
        """Return whether this user may send events to the user of that name."""
        return self is LOCAL or (Role.EVENTS in self.user.roles and recipient in (self.name, *self.user.recipients))

    def is_permitted(self, action: GlobalFlag, *, stream: str = "", topic: str = "") -> bool:
        """Check a permission flag; an admin has all of them."""
        return Role.ADMIN in self.user.roles or self.user.permissions.allows(action, stream=stream, topic=topic)

    def require_permission(self, action: GlobalFlag) -> None:
        """Raise unless the user has a global permission flag."""
        if not self.is_permitted(action):
            raise AccessError(f"{self.name} lacks {action}; an operator can run: relay keys allow {self.name} {action}")

    def over_limit_error(self, limit: str, advice: str) -> AccessError:
        """Return the error that names a field of :class:`UserLimits` and the way to raise it."""
        value = getattr(self.user.limits, limit)
        return AccessError(
            f"{self.name} has reached the limit {limit}={value}; {advice}, or ask an operator to run: "
            f"relay keys limit {self.name} {limit}={2 * value}",
            code=ErrorCode.QUOTA,
        )


LOCAL = Caller("local", User(mark="0" * 15, roles=tuple(Role), limits=UserLimits.unlimited()))
"""The identity, with all rights, that every caller has on a platform without keys."""


class AccessTable(BaseModel, frozen=True, extra="forbid"):
    """The contents of ``access.toml``. ``host`` goes into new key files; ``version`` counts the changes."""

    format: Literal[1] = 1
    version: int = 0
    host: str = ""
    removed: tuple[UserName, ...] = ()
    removed_marks: tuple[Mark, ...] = ()
    revoked_keys: dict[str, str] = {}
    users: dict[UserName, User] = {}

    @model_validator(mode="after")
    def _check_unique(self) -> Self:
        if len(self._keys) != sum(len(user.keys) for user in self.users.values()):
            raise ValueError("a public key is listed twice")
        if len(self._marks) != len(self.users):
            raise ValueError("two users have the same mark")
        return self

    @cached_property
    def _keys(self) -> dict[str, Caller]:
        users = self.users.items()
        return {key.public: Caller(name, user, label) for name, user in users for label, key in user.keys.items()}

    @cached_property
    def _callers_by_token(self) -> dict[str, Caller]:
        users = self.users.items()
        return {one.sha256: Caller(name, user, label) for name, user in users for label, one in user.tokens.items()}

    @cached_property
    def _marks(self) -> dict[str, Caller]:
        return {user.mark: Caller(name, user) for name, user in self.users.items()}

    def by_key(self, public: str, now_ns: int) -> Caller | None:
        """Return the holder of a public key, unless it is unknown or has expired."""
        caller = self._keys.get(public)
        return caller if caller and caller.user.keys[caller.credential].is_valid(now_ns) else None

    @cached_property
    def key_names(self) -> dict[str, str]:
        """``user/device`` by public key, including expired and revoked keys; only for the audit log."""
        return self.revoked_keys | {public: str(caller) for public, caller in self._keys.items()}

    @cached_property
    def removed_user_marks(self) -> frozenset[str]:
        """The user tags of removed users. A tag that is merely unknown may belong to a user of a newer table."""
        return frozenset(self.removed_marks).difference(self._marks)

    def by_token(self, token: str, now_ns: int) -> Caller | None:
        """Return the holder of a token, unless it is unknown or has expired."""
        caller = self._callers_by_token.get(token_hash(token))
        return caller if caller and caller.user.tokens[caller.credential].is_valid(now_ns) else None

    def by_password(self, name: str, password: str) -> Caller | None:
        """Check a login. An unknown name takes as long as a wrong password."""
        user = self.users.get(name)
        matches = ((user.password if user else None) or _DUMMY_VERIFIER).matches(password)
        return Caller(name, user) if user and matches else None

    def owner_of(self, private_id: str) -> Caller | None:
        """Return the user whose tag is embedded in the id."""
        return self._marks.get(extract_owner_tag(private_id))
