"""Which wanted feeds may have a slot, so that one user cannot take all of them. No I/O.

A user gets another slot of an exchange while they hold fewer than three times as many as are free. So the first user
can take three quarters, the next one three quarters of the rest, and so on. The last slot is for somebody who has
none. A feed that is admitted is not pushed out by a later one: its recording would get a hole.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from functools import cache, partial

from relay.access.table import AccessTable, Caller, Role
from relay.protocol.topics import split_feed

__all__ = ["ANONYMOUS", "FeedShares", "is_limited_to_share", "is_within_share"]

ANONYMOUS = "-"
"""The user tag of subscribers that no gateway identifies. The web page's subscribers share one quota under it."""
_HELD_PER_FREE = 3
_FIRST_USER = "root"
_PART_ROLES = (Role.INGEST, Role.GATEWAY, Role.JOB, Role.PROXY)


def is_limited_to_share(table: AccessTable, mark: str) -> bool:
    """Return whether a user may take only a share of the slots. That holds for ordinary users if there are several."""
    callers = [Caller(name, user) for name, user in table.users.items()]
    if sum(map(_competes_for_slots, callers)) < 2:
        return False
    ordinary = {caller.user.mark for caller in callers if not caller.has_any((Role.ADMIN, *_PART_ROLES))}
    return mark == ANONYMOUS or mark in ordinary


def is_within_share(held: int, *, free: int) -> bool:
    """Return whether a user who holds ``held`` slots may take one more."""
    return held < _HELD_PER_FREE * free and (free > 1 or not held)


class FeedShares:
    """Remembers the order in which feeds were admitted, and against which user's share each counts.

    Attributes:
        reasons: why each feed that was left out is waiting.
    """

    def __init__(self) -> None:
        self._admitted: dict[str, str] = {}
        self.reasons: dict[str, str] = {}

    def admit(
        self,
        holders: Mapping[str, Collection[str]],
        *,
        table: AccessTable,
        slots: Mapping[str, int],
        is_running: Callable[[str], bool],
    ) -> frozenset[str]:
        """Return the feeds that may run.

        Args:
            holders: for each wanted feed, the id tags of the users who want it. An unknown tag has no limit.
            slots: the live slots of each exchange, busy or free.
            is_running: tells whether a feed has a slot. An admitted feed keeps its slot even if the shares shrink, and
                running feeds are admitted first after the manager's restart.
        """
        earlier = sorted((feed for feed in self._admitted if feed in holders), key=lambda feed: not is_running(feed))
        new = sorted(holders.keys() - self._admitted.keys(), key=lambda feed: (not is_running(feed), feed))
        tally = _SlotUsageTally(table, slots)
        self.reasons = {}
        for feed in (*earlier, *new):
            payer = self._admitted.get(feed)
            if reason := tally.take(feed, holders[feed], payer, has_slot=payer is not None and is_running(feed)):
                self.reasons[feed] = reason
        self._admitted = tally.payers
        return frozenset(self._admitted)


class _SlotUsageTally:
    def __init__(self, table: AccessTable, slots: Mapping[str, int]) -> None:
        self._users = {user.mark: Caller(name, user) for name, user in table.users.items()}
        self._has_share = cache(partial(is_limited_to_share, table))
        self._slots = slots
        self._taken: Counter[str] = Counter()
        self._held: Counter[str] = Counter()
        self._held_by_exchange: Counter[tuple[str, str]] = Counter()
        self.payers: dict[str, str] = {}

    def take(self, feed: str, marks: Collection[str], payer: str | None, *, has_slot: bool) -> str:
        """Count a feed against its previous user, or another with room. If none has room, return the reason."""
        exchange = split_feed(feed)[0].rpartition(".")[2]
        # Try the users without a limited share first, so that a feed which the operator also wants counts against no
        # other user's share.
        ordered = sorted(marks, key=lambda mark: (self._has_share(mark), mark != payer, mark))
        refusals = [self._refusal_reason(mark, exchange, has_slot=has_slot) for mark in ordered]
        if all(refusals):
            return refusals[0]
        mark = ordered[refusals.index("")]
        self.payers[feed] = mark
        self._taken[exchange] += 1
        self._held[mark] += 1
        self._held_by_exchange[mark, exchange] += 1
        return ""

    def _refusal_reason(self, mark: str, exchange: str, *, has_slot: bool) -> str:
        user = self._users.get(mark)
        if user is not None and self._held[mark] >= user.user.limits.feeds:
            return str(user.over_limit_error("feeds", "stop some subscriptions, triggers or recordings"))
        if has_slot or not self._has_share(mark):
            return ""
        slots = self._slots.get(exchange, 0)
        held = self._held_by_exchange[mark, exchange]
        free = slots - self._taken[exchange]
        if is_within_share(held, free=free):
            return ""
        if free <= 0:
            return "waiting for a slot; start an ingestor for this exchange, or raise its realtime_slots"
        name = "the web page" if user is None else user.name
        return (
            f"waiting for a slot: {name} has {held} of the {slots} slots of {exchange}, and the {free} that are free "
            "are kept for other users; stop some feeds, or ask an operator to raise the ingestor's realtime_slots"
        )


def _competes_for_slots(caller: Caller) -> bool:
    """Return whether a user competes for slots. Root and the platform's own processes do not."""
    wants_feeds = caller.has_any((Role.SUBSCRIBE, Role.TRIGGERS))
    return wants_feeds and caller.name != _FIRST_USER and not caller.has_any(_PART_ROLES)
