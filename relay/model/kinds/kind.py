"""What a data kind declares about itself."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message

from relay.model.times import format_ns

if TYPE_CHECKING:
    from relay.model.kinds.rule import Rule
    from relay.model.kinds.storage import Storage

__all__ = ["Kind", "Record", "time_number"]


def time_number(time_ns: int) -> int:
    """Return the row number for a row that is identified only by its time.

    The number is negative, because consecutive negative numbers do not count as proof that no row is missing.
    """
    return time_ns // 10**6 - 2**62


class Record:
    """One message of a data kind, live or stored. The kind's own columns are its attributes."""

    __slots__ = ("_is_time_estimated", "kind", "message")

    def __init__(self, kind: Kind, message: Any) -> None:
        self.kind = kind
        self.message = message

    @property
    def ticker(self) -> str:
        """``BASE/QUOTE.EXCHANGE``."""
        return str(self.message.ticker)

    @property
    def time_ns(self) -> int:
        """Exchange time."""
        return int(self.message.timestamp)

    @property
    def is_time_estimated(self) -> bool:
        """Whether a replay has estimated :attr:`time_ns`, because the exchange's message had no time."""
        return bool(getattr(self, "_is_time_estimated", False))

    def mark_time_as_estimated(self) -> None:
        """Set :attr:`is_time_estimated`."""
        self._is_time_estimated = True

    def as_dict(self) -> dict[str, Any]:
        """Return the ticker, the time and the kind's own columns."""
        return {"ticker": self.ticker, "time_ns": self.time_ns, **self.kind.storage.to_row(self.message)}

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or name in Record.__slots__ or name not in (values := self.as_dict()):
            raise AttributeError(name)
        return values[name]

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Record):
            return NotImplemented
        return self.kind.name == other.kind.name and self.as_dict() == other.as_dict()

    def __hash__(self) -> int:
        return hash((self.kind.name, self.ticker, self.time_ns))

    def __repr__(self) -> str:
        shown = ", ".join(
            f"{name}={value:f}" if isinstance(value, Decimal) else f"{name}={value}"
            for name, value in self.as_dict().items()
            if name not in ("ticker", "time_ns")
        )
        return f"Record({self.kind.name} {self.ticker} {format_ns(self.time_ns)}: {shown})"


@dataclass(frozen=True)
class Kind:
    """The declaration of a data kind. Each kind's package has one as ``KIND``.

    Attributes:
        name: the suffix of its topic, ``TICKER|name``.
        message: its protobuf class. Unless it is a tick or a gap, it has the fields ``ticker``, ``timestamp``,
            ``received_at`` and ``number``, and a ``stamp`` as field 15.
        log_topic: where it is logged, keyed by ticker, with the heartbeats of its feed.
        package: the package's ``__name__``.
        published_by: the kind whose feed publishes this one. Only gaps and late states have it.
        is_repaired: whether a client that missed messages asks for them from the log, or only reports the loss.
        has_state: whether a late joiner can ask for the current value, on ``TICKER|snapshot:name:UUID``.
        value: the class of what the SDK yields.
        of_contracts: whether only perpetuals and futures have it.
        no_feed: if the kind is only fetched or imported, the hint for a user who subscribes to it.
        row_seconds: the time per row that is assumed to estimate the size of a history request.
        may_be_undated: some exchanges send it without a time, and its ``timestamp`` is then its ``received_at``.
        rule_module: the module with its completeness ``RULE``, if consecutive numbers and spans do not suffice.
        is_late: it is another kind's :attr:`late`.
    """

    name: str
    type_id: int
    message: type[Message] = field(repr=False)
    log_topic: str
    package: str
    published_by: str = ""
    is_repaired: bool = True
    has_state: bool = False
    value: type[Record] = field(default=Record, repr=False)
    of_contracts: bool = False
    no_feed: str = ""
    row_seconds: int = 1
    may_be_undated: bool = False
    rule_module: str = ""
    is_late: bool = False

    @property
    def feed(self) -> str:
        """The kind of the feed that a subscriber starts."""
        return self.published_by or self.name

    @cached_property
    def storage(self) -> Storage:
        """The kind's table definition, loaded on demand because the gateway and the ingestor have no pyarrow."""
        found: Storage = import_module(f"{self.package}.storage").STORAGE
        return replace(found, table=f"late_{found.table}") if self.is_late else found

    @cached_property
    def late(self) -> Kind | None:
        """The companion kind that stores states which arrived late and have no exchange time; None if there is none."""
        if self.is_late or not (self.may_be_undated and self.has_state):
            return None
        return replace(
            self,
            name=f"late{self.name}",
            published_by=self.name,
            may_be_undated=False,
            rule_module="relay.model.kinds.late",
            is_late=True,
        )

    @cached_property
    def rule(self) -> Rule:
        """The rule that decides in which time the kind's stored rows are complete."""
        from relay.model.kinds.rule import Rule

        found: Rule = import_module(self.rule_module).RULE if self.rule_module else Rule()
        return found

    def __reduce__(self) -> tuple[object, ...]:
        return _late_of_package if self.is_late else _of_package, (self.package,)


def _late_of_package(package: str) -> object:
    return import_module(package).KIND.late


def _of_package(package: str) -> object:
    return import_module(package).KIND
