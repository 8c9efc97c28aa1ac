"""Moves the feeds of an ingestor that leaves or fails to other ingestors, without an interruption (proto/spec/0006).

::

    leaving ──slot──► shadow ──it holds messages──► released ──the old attempt's cut──► the shadow takes over
       ▲                 └───── the shadow ends ───────┘

A standby is a shadow that waits until the old attempt ends or stops sending heartbeats. The old attempt regularly
reports its last logged position (``mark``), from which the standby continues after a crash. Quotes that run on another
ingestor than their book are moved there with a standby, which takes over at the first such report.

Only the shadow's attempt number is stored. Whatever goes wrong, the feed falls back to an ordinary new attempt.
"""

from __future__ import annotations

from dataclasses import dataclass

from relay.manager.engine.broker import Broker, Lease
from relay.manager.engine.commands import Command, SendWork
from relay.manager.engine.model import Assignment, RealtimeJob, RealtimeState, Route
from relay.manager.engine.placement import LiveFeed
from relay.manager.feeds.engine.realtime import RealtimeTable
from relay.manager.feeds.engine.silences import HeartbeatTimers
from relay.model.kinds.registry import BOOK, KINDS, QUOTE
from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns
from relay.protocol.reasons import LATE
from relay.protocol.topics import feed_name
from relay.protocol.v1 import work_pb2

__all__ = ["Handovers"]

_Control = work_pb2.IngestorControl
_SHADOW = "/shadow"
"""Appended to the job id to name a shadow's lease, because the broker keeps one lease for each name."""
_NEXT_OFFER_NS = 5 * SECOND_NS
"""An ingestor offers only a few of its free slots at a time. After one was taken, more may follow within this time."""
_RETRY_MAX_NS = 8 * SECOND_NS
_SWEEP_NS = SECOND_NS // 2


@dataclass(slots=True)
class _Shadow:
    attempt: int
    slot: Assignment
    holds_from: int | None = None
    is_working: bool = False
    """Whether the shadow is ready, or has a book that only lacks an exchange time. Either is enough for a standby."""
    is_relied_on: bool = False
    mark: work_pb2.FeedCut | None = None
    is_broken: bool = False
    """The shadow was interrupted after it became ready. It still takes over if the old attempt has already ended."""

    @property
    def is_ready(self) -> bool:
        return self.holds_from is not None


@dataclass(slots=True)
class _Handover:
    """The handover state of an attempt that is leaving, needs a standby, or is to move to the ingestor ``target``."""

    attempt: int
    target: str = ""
    is_leaving: bool = False
    may_stay: bool = False
    shadow: _Shadow | None = None
    failures: int = 0
    due_ns: int = 0


class Handovers:
    """The handovers in progress, by job."""

    def __init__(self, broker: Broker, realtime: RealtimeTable, *, lease_ms: int) -> None:
        self._broker = broker
        self._realtime = realtime
        self._lease_ms = lease_ms
        self._handovers: dict[str, _Handover] = {}
        self._waiting: dict[str, dict[str, _Handover]] = {}
        """The handovers without a shadow, by exchange and job."""
        self._taken_ns: dict[str, int] = {}
        self._promotions: dict[str, work_pb2.IngestorControl] = {}
        self._without_position: set[str] = set()
        """The book jobs whose shadow works, but whose attempt has reported no logged position to continue from."""
        self._swept_ns = 0
        self._silences = HeartbeatTimers()

    def lease_name(self, job_id: str, attempt: int) -> str:
        """Return the name under which the broker knows an attempt."""
        return job_id if self._find_shadow(job_id, attempt) is None else job_id + _SHADOW

    def is_shadow(self, lease_name: str) -> bool:
        """Return whether a lease is that of a shadow."""
        return lease_name.endswith(_SHADOW)

    def concerns(self, job_id: str) -> bool:
        """Return whether a job's next heartbeat may begin, advance or end a handover."""
        if job_id in self._handovers or job_id in self._promotions:
            return True
        job = self._realtime.jobs[job_id]
        return job.feed in self._realtime.standby_feeds or bool(self._target_ingestor_id(job))

    def on_shadow_heartbeat(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        """Handle a shadow's heartbeat. Control messages that may have been lost are sent again."""
        job_id = message.job_id
        promotion = self._promotions.get(job_id)
        if promotion is not None and promotion.attempt == message.attempt:
            if self._broker.on_heartbeat(job_id, message.attempt, route, now_ns=now_ns):
                return [SendWork(route, promotion)]
        elif (shadow := self._find_shadow(job_id, message.attempt)) is not None:
            self._broker.on_heartbeat(job_id + _SHADOW, message.attempt, route, now_ns=now_ns)
            self._silences.heard(shadow.slot.ingestor_id)
            return self._on_shadow_report(self._realtime.jobs[job_id], shadow, message)
        return [SendWork(route, work_pb2.WorkStop(job_id=job_id, attempt=message.attempt, reason="no handover"))]

    def on_heartbeat(self, message: work_pb2.WorkHeartbeat, *, now_ns: int) -> list[Command]:
        """Handle a publishing attempt's heartbeat: confirm its takeover, and start or end the search for its shadow."""
        promotion = self._promotions.get(message.job_id)
        if promotion is not None and promotion.attempt <= message.attempt:
            del self._promotions[message.job_id]
        job = self._find_running_job(message.job_id, message.attempt)
        if job is None or job.assignment is None:
            return []
        handover = self._handovers.get(job.job_id)
        commands: list[Command] = []
        is_wanted = message.is_leaving or job.feed in self._realtime.standby_feeds
        target = "" if is_wanted else self._target_ingestor_id(job)
        is_wanted |= bool(target)
        if handover is not None and (handover.attempt != job.attempt or handover.target != target or not is_wanted):
            commands += self._abandon_handover(job.job_id, now_ns=now_ns)
        if is_wanted:
            commands += self._on_attempt_needs_shadow(job, job.assignment, message, target, now_ns=now_ns)
        if message.standby and self._find_shadow(job.job_id, message.standby) is None:
            keep = _Control(action=_Control.KEEP, request_id=job.job_id, attempt=job.attempt)
            commands += self._send_control_to_attempt(keep)
        if job.kind == BOOK.name:
            # Quotes on another ingestor follow their book, and only a heartbeat of their own begins that move.
            quotes = self._realtime.job_of(feed_name(job.ticker, QUOTE.name))
            if quotes is not None and self._target_ingestor_id(quotes):
                self._broker.leases.unshare(quotes.job_id)
        return commands

    def on_lost(self, job_id: str, *, now_ns: int) -> list[Command] | None:
        """Promote the standby of an attempt that has lost its lease. Return None if no standby can continue."""
        handover = self._handovers.get(job_id)
        if handover is None or (shadow := handover.shadow) is None:
            return None
        mark = shadow.mark
        kind = KINDS.get(self._realtime.jobs[job_id].kind)
        if mark is None and shadow.is_working and kind is not None and kind.has_state:
            # Without a known position, the standby stores all its buffered messages as a new run. That suits only
            # states such as books, because subscribers would get some events twice.
            mark = work_pb2.FeedCut(successor=shadow.attempt, is_mark=True)
        return None if mark is None else self.on_cut(job_id, handover.attempt, mark, now_ns=now_ns)

    def on_cut(self, job_id: str, attempt: int, cut: work_pb2.FeedCut, *, now_ns: int) -> list[Command] | None:
        """Promote the shadow of an attempt that has ended at a cut. Return None if that shadow is gone."""
        job = self._find_running_job(job_id, attempt)
        shadow = self._find_shadow(job_id, cut.successor)
        if job is not None and not cut.is_mark:
            self._realtime.cuts[job_id] = cut
        # The shadow's lease may have expired together with the old attempt's.
        if job is None or shadow is None or self._broker.lease_for_attempt(job_id + _SHADOW, shadow.attempt) is None:
            return None
        del self._handovers[job_id]
        self._realtime.with_standby.discard(job_id)
        lease = self._broker.rename(job_id + _SHADOW, job_id)
        promotion = _Control(action=_Control.TAKE_OVER, request_id=job_id, attempt=shadow.attempt, cut=cut)
        self._promotions[job_id] = promotion
        saved = self._realtime.succeeded(job_id, shadow.attempt, shadow.slot, now_ns=now_ns)
        return [saved, SendWork(lease.route, promotion)]

    def on_shadow_ended(self, lease_name: str, *, now_ns: int) -> list[Command]:
        """Handle the end of a shadow's lease: the old attempt continues, and another shadow is started later."""
        job_id = lease_name.removesuffix(_SHADOW)
        handover = self._handovers.get(job_id)
        if handover is None or (shadow := handover.shadow) is None:
            return []
        handover.shadow = None
        self._realtime.with_standby.discard(job_id)
        handover.due_ns = now_ns + backoff_ns(SECOND_NS // 2, handover.failures, max_ns=_RETRY_MAX_NS)
        handover.failures += 1
        self._waiting.setdefault(shadow.slot.exchange, {})[job_id] = handover
        return self._announce_shadow_unready(job_id) if shadow.is_working else []

    def resend_shadow_request(self, lease: Lease) -> list[Command]:
        """Resend a shadow's DataRequest, which its ingestor has not received."""
        job_id = lease.job_id.removesuffix(_SHADOW)
        shadow = self._find_shadow(job_id, lease.attempt)
        return [] if shadow is None else [self._shadow_data_request(self._realtime.jobs[job_id], shadow, lease)]

    def assign(self, now_ns: int) -> list[Command]:
        """Start shadows on the free slots. A leaving feed for which there is none is told to stop."""
        commands = self._drop_stale_handovers(now_ns) + self._fail_over_silent_ingestors(now_ns)
        for exchange, waiting in self._waiting.items():
            alone: set[str] = set()
            for job_id, handover in list(waiting.items()):
                job = self._find_running_job(job_id, handover.attempt)
                if job is None or job.assignment is None:
                    commands += self._abandon_handover(job_id, now_ns=now_ns)
                elif now_ns < handover.due_ns <= now_ns + _RETRY_MAX_NS or self._would_delay_other_books(job, handover):
                    continue
                elif started := self._start_shadow(job, handover, job.assignment.ingestor_id, alone, now_ns=now_ns):
                    commands += started
                elif handover.target:
                    handover.due_ns = now_ns + _NEXT_OFFER_NS
                elif 0 <= now_ns - self._taken_ns.get(exchange, -_NEXT_OFFER_NS) < _NEXT_OFFER_NS:
                    break
                elif handover.may_stay or not handover.is_leaving or self._broker.expects_offer(exchange, now_ns):
                    handover.due_ns = now_ns + _SWEEP_NS
                else:
                    commands += self._abandon_and_stop_attempt(job, "no other ingestor has a free slot", now_ns=now_ns)
        return commands

    def _on_shadow_report(self, job: RealtimeJob, shadow: _Shadow, message: work_pb2.WorkHeartbeat) -> list[Command]:
        """Update a shadow's state from its heartbeat, which says from what time it has buffered messages."""
        is_book = job.kind == BOOK.name
        has_standby = job.feed in self._realtime.standby_feeds
        if message.HasField("holds_from"):
            shadow.holds_from = message.holds_from
        elif shadow.is_ready or message.notice or not (is_book and has_standby):
            shadow.is_broken = shadow.is_working
            return self._announce_shadow_unready(job.job_id) if shadow.is_broken else []
        if is_book and has_standby and not shadow.is_working and job.assignment is not None:
            self._without_position.add(job.job_id)
            self._silences.expect(job.assignment.ingestor_id)
        shadow.is_working = True
        return self._offer(job.job_id, shadow)

    def _on_attempt_needs_shadow(
        self, job: RealtimeJob, slot: Assignment, message: work_pb2.WorkHeartbeat, target: str, *, now_ns: int
    ) -> list[Command]:
        """Handle the heartbeat of an attempt that needs a shadow."""
        self._silences.heard(slot.ingestor_id)
        if (handover := self._handovers.get(job.job_id)) is None:
            handover = self._handovers[job.job_id] = _Handover(job.attempt, target)
            self._waiting.setdefault(job.exchange, {})[job.job_id] = handover
        has_begun_to_leave = message.is_leaving and not handover.is_leaving
        handover.is_leaving = message.is_leaving
        handover.may_stay = message.may_stay
        if has_begun_to_leave:
            handover.due_ns = 0
            self._broker.drop_free_slots(slot.ingestor_id)
        shadow = handover.shadow
        # Late messages are still stored, so such a feed waits for its successor like one that works.
        receives_nothing = bool(message.notice) and not message.notice.endswith(LATE)
        if message.is_leaving and receives_nothing and (shadow is None or not shadow.is_ready):
            return self._abandon_and_stop_attempt(
                job, "it receives nothing, so there is nothing to keep", now_ns=now_ns
            )
        if shadow is None or not shadow.is_working:
            return []
        if shadow.is_broken and message.standby != shadow.attempt:
            return self._dismiss_shadow(job.job_id, now_ns=now_ns)
        shadow.is_relied_on = message.standby == shadow.attempt
        shadow.mark = message.mark if shadow.is_relied_on and message.HasField("mark") else None
        if shadow.is_relied_on:
            handover.failures = 0
        if target and shadow.mark is not None and not shadow.is_broken:
            return self._promote_standby(job.job_id, slot, now_ns=now_ns)
        # The standby can take over after a crash only from a logged position, and there is none before the feed's first
        # message.
        if shadow.mark is None:
            self._realtime.with_standby.discard(job.job_id)
            if job.kind == BOOK.name and not handover.is_leaving:
                self._without_position.add(job.job_id)
        else:
            self._realtime.with_standby.add(job.job_id)
        return self._offer(job.job_id, shadow) if has_begun_to_leave else []

    def _offer(self, job_id: str, shadow: _Shadow) -> list[Command]:
        """Tell the old attempt that its shadow is ready."""
        handover = self._handovers[job_id]
        if shadow.is_broken or (shadow.is_relied_on and not handover.is_leaving):
            return []
        if handover.is_leaving and not shadow.is_ready:
            return []
        control = _Control(
            action=_Control.RELEASE if handover.is_leaving else _Control.STANDBY,
            request_id=job_id,
            attempt=handover.attempt,
            successor=shadow.attempt,
            # Send the shadow's start time only for a handover, not for a standby. The old attempt reports no logged
            # position until it has reached that time, which takes a quiet book many seconds.
            holds_from=shadow.holds_from if handover.is_leaving else 0,
        )
        return self._send_control_to_attempt(control)

    def _announce_shadow_unready(self, job_id: str) -> list[Command]:
        """Tell the old attempt that it cannot count on its shadow."""
        attempt = self._handovers[job_id].attempt
        return self._send_control_to_attempt(_Control(action=_Control.KEEP, request_id=job_id, attempt=attempt))

    def _dismiss_shadow(self, job_id: str, *, now_ns: int) -> list[Command]:
        stop = _stop_attempt_commands(self._broker.withdraw(job_id + _SHADOW, now_ns=now_ns), "no handover")
        return stop + self.on_shadow_ended(job_id + _SHADOW, now_ns=now_ns)

    def _target_ingestor_id(self, job: RealtimeJob) -> str:
        """Return the ingestor to which quotes should move because it has their book; empty if they should stay."""
        if job.kind != QUOTE.name or job.assignment is None:
            return ""
        book = self._realtime.working_job(feed_name(job.ticker, BOOK.name))
        if book is None or book.assignment is None or book.assignment.ingestor_id == job.assignment.ingestor_id:
            return ""
        handover = self._handovers.get(book.job_id)
        return "" if handover is not None and handover.is_leaving else book.assignment.ingestor_id

    def _would_delay_other_books(self, job: RealtimeJob, handover: _Handover) -> bool:
        """Return whether a standby's snapshot would use up rate limit that other books need to start."""
        return job.kind == BOOK.name and not handover.is_leaving and self._realtime.awaits_snapshots(job.exchange)

    def _fail_over_silent_ingestors(self, now_ns: int) -> list[Command]:
        """Promote the standbys of silent ingestors. If such an ingestor still runs, both store the same rows."""
        gone = self._silences.advance(now_ns)
        commands = self._poll_new_standbys()
        if not gone:
            return commands
        dead: set[str] = set()
        for job_id in sorted(self._realtime.with_standby | self._without_position):
            handover = self._handovers[job_id]
            shadow = handover.shadow
            job = self._find_running_job(job_id, handover.attempt)
            if job is None or job.assignment is None or shadow is None:
                continue
            standby_id = shadow.slot.ingestor_id
            if standby_id in gone and shadow.is_ready:
                dead.add(standby_id)
                commands += self._dismiss_shadow(job_id, now_ns=now_ns)
            elif job.assignment.ingestor_id in gone and self._silences.was_heard_recently(standby_id):
                dead.add(job.assignment.ingestor_id)
                commands += self._promote_standby(job_id, job.assignment, now_ns=now_ns)
            elif job.assignment.ingestor_id in gone and not shadow.is_ready:
                commands += self._request_heartbeat(job_id + _SHADOW, shadow.attempt)
        for ingestor_id in dead:
            self._broker.drop_free_slots(ingestor_id)
        return commands

    def _poll_new_standbys(self) -> list[Command]:
        """Request heartbeats from attempts that have not yet accepted their standby, since they send few until then."""
        commands: list[Command] = []
        for job_id in sorted(self._without_position):
            handover = self._handovers.get(job_id)
            shadow = None if handover is None else handover.shadow
            if handover is None or shadow is None or not shadow.is_working or shadow.mark is not None:
                self._without_position.remove(job_id)
            elif not shadow.is_relied_on:
                commands += self._request_heartbeat(job_id, handover.attempt)
        return commands

    def _request_heartbeat(self, lease_name: str, attempt: int) -> list[Command]:
        lease = self._broker.lease_for_attempt(lease_name, attempt)
        if lease is None or not lease.route or not self._silences.should_poll(lease.slot_key[0]):
            return []
        return [SendWork(lease.route, _Control(action=_Control.HEARTBEAT))]

    def _promote_standby(self, job_id: str, slot: Assignment, *, now_ns: int) -> list[Command]:
        """Replace an attempt that may still run with its standby."""
        lease = self._broker.revoke(job_id, slot.ingestor_epoch, now_ns=now_ns)
        commands = self.on_lost(job_id, now_ns=now_ns) or []
        return commands + _stop_attempt_commands(lease, "its standby has taken over", is_replaced=True)

    def _start_shadow(
        self, job: RealtimeJob, handover: _Handover, leaving_id: str, alone: set[str], *, now_ns: int
    ) -> list[Command]:
        """Start a shadow. ``alone`` caches the ingestors for whose feeds no other ingestor has a free slot."""
        if leaving_id in alone:
            return []

        def is_eligible_ingestor(ingestor_id: str) -> bool:
            return ingestor_id != leaving_id and handover.target in ("", ingestor_id)

        name = job.job_id + _SHADOW
        feed = LiveFeed(job.ticker, job.kind, is_shadow=True)
        found = self._broker.lease_shadow(
            name, job.next_attempt, feed, job.exchange, is_eligible_ingestor, now_ns=now_ns
        )
        if found is None:
            if not handover.target:
                alone.add(leaving_id)
            return []
        lease, slot = found
        handover.shadow = _Shadow(lease.attempt, slot)
        del self._waiting[job.exchange][job.job_id]
        self._taken_ns[job.exchange] = now_ns
        return [
            self._realtime.reserve_attempt_number(job.job_id, lease.attempt),
            self._shadow_data_request(job, handover.shadow, lease),
        ]

    def _shadow_data_request(self, job: RealtimeJob, shadow: _Shadow, lease: Lease) -> SendWork:
        return self._realtime.data_request(job, shadow.slot, lease, lease_ms=self._lease_ms, is_shadow=True)

    def _drop_stale_handovers(self, now_ns: int) -> list[Command]:
        """Drop the handovers and promotions of attempts that are no longer running."""
        if 0 <= now_ns - self._swept_ns < _SWEEP_NS:
            return []
        self._swept_ns = now_ns
        self._promotions = {
            job_id: one for job_id, one in self._promotions.items() if self._find_running_job(job_id, one.attempt)
        }
        ended = [job_id for job_id, one in self._handovers.items() if not self._find_running_job(job_id, one.attempt)]
        return [command for job_id in ended for command in self._abandon_handover(job_id, now_ns=now_ns)]

    def _abandon_and_stop_attempt(self, job: RealtimeJob, reason: str, *, now_ns: int) -> list[Command]:
        commands = self._abandon_handover(job.job_id, now_ns=now_ns)
        return commands + _stop_attempt_commands(self._broker.lease_for_attempt(job.job_id, job.attempt), reason)

    def _abandon_handover(self, job_id: str, *, now_ns: int) -> list[Command]:
        if self._handovers.pop(job_id, None) is None:
            return []
        self._realtime.with_standby.discard(job_id)
        for waiting in self._waiting.values():
            waiting.pop(job_id, None)
        return _stop_attempt_commands(self._broker.withdraw(job_id + _SHADOW, now_ns=now_ns), "no handover")

    def _send_control_to_attempt(self, control: work_pb2.IngestorControl) -> list[Command]:
        lease = self._broker.lease_for_attempt(control.request_id, control.attempt)
        return [SendWork(lease.route, control)] if lease is not None and lease.route else []

    def _find_running_job(self, job_id: str, attempt: int) -> RealtimeJob | None:
        job = self._realtime.jobs.get(job_id)
        return job if job is not None and job.state is RealtimeState.RUNNING and job.attempt == attempt else None

    def _find_shadow(self, job_id: str, attempt: int) -> _Shadow | None:
        handover = self._handovers.get(job_id)
        shadow = None if handover is None else handover.shadow
        return shadow if shadow is not None and shadow.attempt == attempt else None


def _stop_attempt_commands(lease: Lease | None, reason: str, *, is_replaced: bool = False) -> list[Command]:
    if lease is None or not lease.route:
        return []
    job_id = lease.job_id.removesuffix(_SHADOW)
    stop = work_pb2.WorkStop(job_id=job_id, attempt=lease.attempt, reason=reason, is_replaced=is_replaced)
    return [SendWork(lease.route, stop)]
