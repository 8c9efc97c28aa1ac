"""Moves the feeds of an ingestor that is leaving to other ingestors, without an interruption (proto/spec/0006).

::

    leaving ──slot──► shadow ──it holds messages──► released ──the old attempt's cut──► the shadow takes over
       ▲                 └───── the shadow ends ───────┘

Only the shadow's attempt number is stored. Whatever goes wrong, the feed falls back to an ordinary new attempt.
"""

from __future__ import annotations

from dataclasses import dataclass

from relay.manager.engine.broker import Broker, Lease
from relay.manager.engine.commands import Command, SendWork
from relay.manager.engine.model import Assignment, RealtimeJob, RealtimeState, Route
from relay.manager.engine.realtime import RealtimeTable
from relay.protocol.backoff import backoff_ns
from relay.protocol.periods import NANOSECONDS
from relay.protocol.v1 import work_pb2

__all__ = ["Handovers"]

_Control = work_pb2.IngestorControl
_SHADOW = "/shadow"
"""The broker keeps one lease for each name, so a shadow's is that of its job with this ending."""
_NEXT_OFFER_NS = 5 * NANOSECONDS
"""An ingestor offers only a few of its free slots at a time. After one was taken, more may follow within this time."""
_RETRY_MAX_NS = 8 * NANOSECONDS
_SWEEP_NS = NANOSECONDS // 2


@dataclass(slots=True)
class _Shadow:
    attempt: int
    slot: Assignment
    is_ready: bool = False


@dataclass(slots=True)
class _Handover:
    """Of the attempt that is leaving."""

    attempt: int
    may_stay: bool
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
        """Those without a shadow, by exchange and job."""
        self._taken_ns: dict[str, int] = {}
        self._promotions: dict[str, work_pb2.IngestorControl] = {}
        self._swept_ns = 0

    def lease_name(self, job_id: str, attempt: int) -> str:
        """Return the name under which the broker knows an attempt."""
        return job_id if self._shadow_of(job_id, attempt) is None else job_id + _SHADOW

    def is_shadow(self, lease_name: str) -> bool:
        """Return whether a lease is that of a shadow."""
        return lease_name.endswith(_SHADOW)

    def _on_leaving(self, message: work_pb2.WorkHeartbeat, *, now_ns: int) -> list[Command]:
        """Take the heartbeat of an attempt that waits for a successor."""
        job = self._running(message.job_id, message.attempt)
        if job is None or job.assignment is None:
            return []
        commands: list[Command] = []
        handover = self._handovers.get(job.job_id)
        if handover is None or handover.attempt != job.attempt:
            commands += self._abandon(job.job_id, now_ns=now_ns)
            self._broker.drop_free(job.assignment.ingestor_id)
            handover = self._handovers[job.job_id] = _Handover(job.attempt, message.may_stay)
            self._waiting.setdefault(job.exchange, {})[job.job_id] = handover
        if message.notice and not (handover.shadow and handover.shadow.is_ready):
            return commands + self._give_up(job, "it receives nothing, so there is nothing to keep", now_ns=now_ns)
        return commands

    def on_shadow(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        """Take the heartbeat of an attempt that publishes nothing yet. Each one repeats what may have been lost."""
        job_id = message.job_id
        promotion = self._promotions.get(job_id)
        if promotion is not None and promotion.attempt == message.attempt:
            if self._broker.on_heartbeat(job_id, message.attempt, route, now_ns=now_ns):
                return [SendWork(route, promotion)]
        elif (shadow := self._shadow_of(job_id, message.attempt)) is not None:
            self._broker.on_heartbeat(job_id + _SHADOW, message.attempt, route, now_ns=now_ns)
            if not message.HasField("holds_from"):
                return []
            shadow.is_ready = True
            release = _Control(action=_Control.RELEASE, successor=shadow.attempt, holds_from=message.holds_from)
            return self._to_leaving(job_id, release)
        return [SendWork(route, work_pb2.WorkStop(job_id=job_id, attempt=message.attempt, reason="no handover"))]

    def on_heartbeat(self, message: work_pb2.WorkHeartbeat, *, now_ns: int) -> list[Command]:
        """Take the heartbeat of an attempt that publishes, and so needs its predecessor's cut no more."""
        promotion = self._promotions.get(message.job_id)
        if promotion is not None and promotion.attempt <= message.attempt:
            del self._promotions[message.job_id]
        if message.is_leaving:
            return self._on_leaving(message, now_ns=now_ns)
        handover = self._handovers.get(message.job_id)
        is_staying = handover is not None and handover.attempt == message.attempt
        return self._abandon(message.job_id, now_ns=now_ns) if is_staying else []

    def on_cut(self, job_id: str, attempt: int, cut: work_pb2.FeedCut, *, now_ns: int) -> list[Command] | None:
        """An attempt has ended at a cut, and its lease with it. Return None if its successor is gone."""
        job = self._running(job_id, attempt)
        shadow = self._shadow_of(job_id, cut.successor)
        if job is None or shadow is None:
            return None
        del self._handovers[job_id]
        lease = self._broker.rename(job_id + _SHADOW, job_id)
        promotion = _Control(action=_Control.TAKE_OVER, request_id=job_id, attempt=shadow.attempt, cut=cut)
        self._promotions[job_id] = promotion
        saved = self._realtime.succeeded(job_id, shadow.attempt, shadow.slot, now_ns=now_ns)
        return [saved, SendWork(lease.route, promotion)]

    def shadow_ended(self, lease_name: str, *, now_ns: int) -> list[Command]:
        """A shadow's lease has ended: the leaving attempt goes on, and another shadow is tried."""
        job_id = lease_name.removesuffix(_SHADOW)
        handover = self._handovers.get(job_id)
        if handover is None or (shadow := handover.shadow) is None:
            return []
        handover.shadow = None
        handover.due_ns = now_ns + backoff_ns(NANOSECONDS // 2, handover.failures, max_ns=_RETRY_MAX_NS)
        handover.failures += 1
        self._waiting.setdefault(shadow.slot.exchange, {})[job_id] = handover
        return self._to_leaving(job_id, _Control(action=_Control.KEEP)) if shadow.is_ready else []

    def sent_again(self, lease: Lease) -> list[Command]:
        """The DataRequest of a shadow never arrived."""
        job_id = lease.job_id.removesuffix(_SHADOW)
        shadow = self._shadow_of(job_id, lease.attempt)
        return [] if shadow is None else [self._request(self._realtime.jobs[job_id], shadow, lease)]

    def assign(self, now_ns: int) -> list[Command]:
        """Start shadows on the free slots. A feed for which there is none is told to stop."""
        commands = self._sweep(now_ns)
        for exchange, waiting in self._waiting.items():
            for job_id, handover in list(waiting.items()):
                job = self._running(job_id, handover.attempt)
                if job is None or job.assignment is None:
                    commands += self._abandon(job_id, now_ns=now_ns)
                elif now_ns < handover.due_ns <= now_ns + _RETRY_MAX_NS:
                    continue
                elif started := self._start(job, handover, job.assignment.ingestor_id, now_ns=now_ns):
                    commands += started
                elif 0 <= now_ns - self._taken_ns.get(exchange, -_NEXT_OFFER_NS) < _NEXT_OFFER_NS:
                    break
                elif handover.may_stay:
                    handover.due_ns = now_ns + _SWEEP_NS
                else:
                    commands += self._give_up(job, "no other ingestor has a free slot", now_ns=now_ns)
        return commands

    def _start(self, job: RealtimeJob, handover: _Handover, leaving_id: str, *, now_ns: int) -> list[Command]:
        found = self._broker.lease_elsewhere(
            job.job_id + _SHADOW, job.next_attempt, job.exchange, leaving_id, now_ns=now_ns
        )
        if found is None:
            return []
        lease, slot = found
        handover.shadow = _Shadow(lease.attempt, slot)
        del self._waiting[job.exchange][job.job_id]
        self._taken_ns[job.exchange] = now_ns
        return [self._realtime.issued(job.job_id, lease.attempt), self._request(job, handover.shadow, lease)]

    def _request(self, job: RealtimeJob, shadow: _Shadow, lease: Lease) -> SendWork:
        return self._realtime.data_request(job, shadow.slot, lease, lease_ms=self._lease_ms, is_shadow=True)

    def _sweep(self, now_ns: int) -> list[Command]:
        """Drop what belongs to attempts that have ended in another way."""
        if 0 <= now_ns - self._swept_ns < _SWEEP_NS:
            return []
        self._swept_ns = now_ns
        self._promotions = {
            job_id: one for job_id, one in self._promotions.items() if self._running(job_id, one.attempt)
        }
        ended = [job_id for job_id, one in self._handovers.items() if not self._running(job_id, one.attempt)]
        return [command for job_id in ended for command in self._abandon(job_id, now_ns=now_ns)]

    def _give_up(self, job: RealtimeJob, reason: str, *, now_ns: int) -> list[Command]:
        commands = self._abandon(job.job_id, now_ns=now_ns)
        return commands + _stop(self._broker.lease_of(job.job_id, job.attempt), reason)

    def _abandon(self, job_id: str, *, now_ns: int) -> list[Command]:
        if self._handovers.pop(job_id, None) is None:
            return []
        for waiting in self._waiting.values():
            waiting.pop(job_id, None)
        return _stop(self._broker.withdraw(job_id + _SHADOW, now_ns=now_ns), "no handover")

    def _to_leaving(self, job_id: str, control: work_pb2.IngestorControl) -> list[Command]:
        control.request_id = job_id
        control.attempt = self._handovers[job_id].attempt
        lease = self._broker.lease_of(job_id, control.attempt)
        return [SendWork(lease.route, control)] if lease is not None and lease.route else []

    def _running(self, job_id: str, attempt: int) -> RealtimeJob | None:
        job = self._realtime.jobs.get(job_id)
        return job if job is not None and job.state is RealtimeState.RUNNING and job.attempt == attempt else None

    def _shadow_of(self, job_id: str, attempt: int) -> _Shadow | None:
        handover = self._handovers.get(job_id)
        shadow = None if handover is None else handover.shadow
        return shadow if shadow is not None and shadow.attempt == attempt else None


def _stop(lease: Lease | None, reason: str) -> list[Command]:
    if lease is None or not lease.route:
        return []
    job_id = lease.job_id.removesuffix(_SHADOW)
    return [SendWork(lease.route, work_pb2.WorkStop(job_id=job_id, attempt=lease.attempt, reason=reason))]
