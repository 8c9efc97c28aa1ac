"""Enforces each user's limits.

A request or trigger id contains a tag of its user (``mark``), which the gateway has checked.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from relay.access.owners import extract_owner_tag
from relay.access.rates import TokenBucket
from relay.access.table import AccessTable, Caller
from relay.errors import AccessError, RetryableError
from relay.manager.engine.model import HistoryRequest, Job, JobKind
from relay.manager.engine.requests import charged_rows
from relay.model.kinds.registry import TICK

__all__ = ["Quotas"]

_NO_USERS = AccessTable()


class Quotas:
    """Raises QUOTA errors. An id without an owner, as on a platform without keys, has no limits.

    Args:
        table: returns the access table in force.
        on_refused: receives each refusal, for the audit log.
    """

    def __init__(
        self,
        table: Callable[[], AccessTable] = lambda: _NO_USERS,
        on_refused: Callable[[Caller, AccessError], None] = lambda *_: None,
    ) -> None:
        self._table = table
        self._on_refused = on_refused
        self._rows: dict[str, TokenBucket] = {}
        self._trades: dict[str, TokenBucket] = {}

    def admit_request(self, request: HistoryRequest, running_ids: Iterable[str], *, now_ns: int) -> None:
        """Count a new history request against its user's limits, or raise if it exceeds them."""
        if (owner := self._owner(request.request_id)) is None:
            return
        mark = owner.user.mark
        limits = owner.user.limits
        if sum(extract_owner_tag(one) == mark for one in running_ids) >= limits.running:
            error = self._report_quota_error(owner, "running", "wait for a history request to end")
            raise RetryableError(str(error), code=error.code)
        if _fetches_trades(request) and (refusal := self.trades_refusal(owner, now_ns=now_ns)):
            self._on_refused(owner, refusal)
            raise refusal
        rows = charged_rows(request, now_ns=now_ns)
        if wait_ns := self.take_rows(owner, rows, now_ns=now_ns):
            advice = "ask for fewer rows" if rows > limits.rows_per_day else f"retry in {wait_ns // 10**9 + 1} s"
            raise self._report_quota_error(owner, "rows_per_day", advice)

    def take_rows(self, owner: Caller, rows: int, *, now_ns: int) -> int:
        """Charge bars to a user's daily limit; return 0, or how many nanoseconds to wait for them."""
        mark = owner.user.mark
        rows_per_day = owner.user.limits.rows_per_day
        if mark not in self._rows or self._rows[mark].burst != rows_per_day:
            self._rows[mark] = TokenBucket(rows_per_day, rows_per_day, seconds=86_400)
        return self._rows[mark].take(now_ns, rows)

    def charge_trades(self, job: Job, request_ids: Sequence[str], trades: int, *, now_ns: int) -> AccessError | None:
        """Count fetched trades against a requester's daily limit.

        Return an error if all requesters have reached theirs.

        The number of trades in a range is known only after the fetch, so a user can exceed the limit.
        """
        if not _fetches_trades(job):
            return None
        owners = [self._owner(private_id) for private_id in request_ids or [job.client_id]]
        if None in owners:
            return None
        payers = [owner for owner in owners if owner is not None]
        payer = next((owner for owner in payers if not self.trades_refusal(owner, now_ns=now_ns)), payers[0])
        self._trade_quota_bucket(payer).spend(now_ns, trades)
        refusals = [self.trades_refusal(owner, now_ns=now_ns) for owner in payers]
        return refusals[0] if all(refusals) else None

    def trades_refusal(self, owner: Caller, *, now_ns: int) -> AccessError | None:
        """Return the refusal for a user who has used up the fetched trades of a day."""
        wait_ns = self._trade_quota_bucket(owner).wait_ns(now_ns, 1)
        return owner.over_limit_error("trades_per_day", f"retry in {wait_ns // 10**9 + 1} s") if wait_ns else None

    def _trade_quota_bucket(self, owner: Caller) -> TokenBucket:
        limit = owner.user.limits.trades_per_day
        if owner.user.mark not in self._trades or self._trades[owner.user.mark].burst != limit:
            self._trades[owner.user.mark] = TokenBucket(limit, limit, seconds=86_400)
        return self._trades[owner.user.mark]

    def user_by_mark(self, mark: str) -> Caller | None:
        """Return the user whose ids carry the tag ``mark``."""
        return next((Caller(name, user) for name, user in self._table().users.items() if user.mark == mark), None)

    def admit_trigger(
        self, trigger_id: str, tickers: Sequence[str], tickers_of: Callable[[str], list[tuple[str, ...]]]
    ) -> None:
        """Check a new trigger against its user's limits.

        ``tickers_of`` lists the tickers of a user's active triggers.
        """
        # A gateway with an outdated access table may still accept a removed user.
        if extract_owner_tag(trigger_id) in self.removed_user_marks:
            raise AccessError("the owner of this trigger was removed; ask an operator for a new key")
        if (owner := self._owner(trigger_id)) is None:
            return
        active = tickers_of(owner.user.mark)
        if len(active) >= owner.user.limits.triggers:
            raise self._report_quota_error(owner, "triggers", "cancel a trigger")
        if len(set(tickers).union(*active)) > owner.user.limits.live_tickers:
            raise self._report_quota_error(owner, "live_tickers", "cancel triggers on other tickers")

    @property
    def table(self) -> AccessTable:
        """The access table in force; without keys it is empty."""
        return self._table()

    @property
    def removed_user_marks(self) -> frozenset[str]:
        """The id tags of removed users."""
        return self._table().removed_user_marks

    def _owner(self, private_id: str) -> Caller | None:
        return self._table().owner_of(private_id) if extract_owner_tag(private_id) else None

    def _report_quota_error(self, owner: Caller, limit: str, advice: str) -> AccessError:
        error = owner.over_limit_error(limit, advice)
        self._on_refused(owner, error)
        return error


def _fetches_trades(work: HistoryRequest | Job) -> bool:
    return work.kind is JobKind.PAST and work.data_kind == TICK.name
