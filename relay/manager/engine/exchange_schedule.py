"""Schedules the periodic fetches from each exchange, and finds the exchanges that ingestors serve."""

from __future__ import annotations

from collections.abc import Iterable

from relay.manager.engine.slots import Slot, SlotState
from relay.model.periods import SECOND_NS
from relay.protocol.v1 import work_pb2

__all__ = ["ExchangeSchedule", "is_due", "served_exchanges"]

_SETTLE_NS = 30 * SECOND_NS
"""The delay after a start, which lets clients' requests go first."""
_RETRY_NS = 300 * SECOND_NS
_PARTIAL_NS = 30 * SECOND_NS
_OFFER_AGE_NS = 60 * SECOND_NS
_HELD = (SlotState.FREE, SlotState.BUSY)


class ExchangeSchedule:
    """Due times of one kind of job, one for each exchange.

    Args:
        every_ns: the interval between fetches; 0 disables them.
        now_ns: when the manager started.
    """

    def __init__(self, every_ns: int, *, now_ns: int) -> None:
        self._every_ns = every_ns
        self._first_ns = now_ns + _SETTLE_NS
        self._due_ns: dict[str, int] = {}
        self._partial: dict[str, int] = {}

    @property
    def is_off(self) -> bool:
        """Whether periodic fetches are disabled."""
        return self._every_ns == 0

    @property
    def every_ns(self) -> int:
        """The interval between fetches; 0 if none is ever due."""
        return self._every_ns

    def due(self, exchanges: Iterable[str], *, now_ns: int) -> list[str]:
        """Return the exchanges that are due, ascending; one that was never asked is due half a minute after a start."""
        if self.is_off:
            return []
        if self._first_ns - now_ns > _SETTLE_NS:
            self._first_ns = now_ns
        most_ns = max(self._every_ns, _SETTLE_NS)
        return sorted(
            name for name in exchanges if is_due(self._due_ns.get(name, self._first_ns), now_ns=now_ns, most_ns=most_ns)
        )

    def asked(self, exchange: str, *, at_ns: int) -> None:
        """Record that an exchange was asked at a time, for whatever reason."""
        self._due_ns[exchange] = max(at_ns + self._every_ns, self._first_ns)

    def failed(self, exchange: str, *, now_ns: int) -> None:
        """Record a failed fetch, and retry in five minutes or at the regular interval if that is shorter."""
        self._due_ns[exchange] = now_ns + min(_RETRY_NS, self._every_ns)

    def answered(self, exchange: str, *, is_partial: bool, now_ns: int) -> None:
        """After a partial answer, ask again in half a minute, doubling to five minutes."""
        if not is_partial:
            self._partial.pop(exchange, None)
            return
        wait_ns = min(self._partial.get(exchange, _PARTIAL_NS), _RETRY_NS)
        self._partial[exchange] = 2 * wait_ns
        self._due_ns[exchange] = now_ns + min(wait_ns, self._every_ns)


def is_due(due_ns: int, *, now_ns: int, most_ns: int) -> bool:
    """Return whether a time has come, or is more than ``most_ns`` ahead, which means that the clock was set back."""
    return not 0 < due_ns - now_ns <= most_ns


def served_exchanges(slots: Iterable[Slot], *, now_ns: int) -> frozenset[str]:
    """Return the exchanges that an ingestor serves now: it holds a slot for them, or offered one within a minute."""
    live = work_pb2.WorkerReady.REALTIME
    return frozenset(
        slot.assignment.exchange
        for slot in slots
        if slot.assignment.slot_type != live and (slot.state in _HELD or now_ns - slot.last_seen_ns < _OFFER_AGE_NS)
    )
