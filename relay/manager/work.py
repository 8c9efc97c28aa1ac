"""The work channel: passes each message of an ingestor to the owner of its lease, and answers it."""

from __future__ import annotations

import re

from google.protobuf.message import Message

from relay.manager.engine.broker import Broker, Lease
from relay.manager.engine.commands import Command, RememberExchange, SendWork
from relay.manager.engine.lease_owner import NAME_BYTES_MAX, LeaseOwner
from relay.manager.engine.model import Route
from relay.manager.engine.quotas import Quotas
from relay.manager.engine.slots import parse_offer
from relay.manager.feeds.engine.handovers import Handovers
from relay.manager.feeds.engine.leases import FeedLeases, ShadowLeases
from relay.manager.feeds.engine.realtime import RealtimeTable
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.fetches.engine.leases import FetchLeases
from relay.model.periods import MILLISECOND_NS, SECOND_NS
from relay.model.times import TIME_NS_MAX
from relay.protocol.v1 import work_pb2

__all__ = ["WorkEngine", "is_valid_work_message"]

_Reject = work_pb2.WorkReject
_EXCHANGE = re.compile(r"[A-Z0-9_]+", re.ASCII)
_SLOT_TYPES = frozenset(work_pb2.WorkerReady.SlotType.values())
_CHANGE_BYTES_MAX = 8_192
_REFUSED_SLOT_NS = 5 * SECOND_NS


class WorkEngine:
    """Handles the messages between the broker and the ingestors.

    Args:
        epoch: of this broker, random for each start; reported in every BrokerPing.
        lease_ms: lease of an attempt, reported in every DataRequest.
        exchanges: the known exchanges, to which ingestors' offers add.
    """

    def __init__(
        self,
        broker: Broker,
        table: JobTable,
        realtime: RealtimeTable,
        *,
        epoch: int,
        lease_ms: int,
        exchanges: set[str],
        term: int = 0,
        quotas: Quotas | None = None,
    ) -> None:
        self._term = term
        self._broker = broker
        self._table = table
        self._realtime = realtime
        self._handovers = Handovers(broker, realtime, lease_ms=lease_ms)
        self._shadows = ShadowLeases(broker, self._handovers)
        self._feeds = FeedLeases(broker, realtime, self._handovers, lease_ms=lease_ms)
        self._fetches = FetchLeases(broker, table, quotas or Quotas(), lease_ms=lease_ms)
        self._lease_ns = lease_ms * MILLISECOND_NS
        self._epoch = epoch
        self._exchanges = exchanges

    def handle(self, message: Message, route: Route, *, now_ns: int) -> list[Command]:
        """Handle one message of an ingestor; offers and heartbeats are always answered with BrokerPing."""
        if isinstance(message, work_pb2.WorkerReady):
            return [*self._on_slot_offered(message, route, now_ns=now_ns), self.ping(route, now_ns=now_ns)]
        if isinstance(message, work_pb2.WorkHeartbeat):
            return self._on_heartbeat(message, route, now_ns=now_ns)
        if isinstance(message, work_pb2.LeaseRenewal):
            return self._on_renewal(message, route, now_ns=now_ns)
        if isinstance(message, work_pb2.WorkComplete):
            name = self._handovers.lease_name(message.job_id, message.attempt)
            return self._owner_of(name).on_completed(name, message, now_ns=now_ns)
        if isinstance(message, work_pb2.WorkReject):
            return self._on_rejected(message, now_ns=now_ns)
        return []

    def unreachable(self, job_id: str, attempt: int, *, now_ns: int) -> list[Command]:
        """A DataRequest could not be sent: the attempt does not count, and another slot takes the job."""
        name = self._handovers.lease_name(job_id, attempt)
        return self._owner_of(name).on_unreachable(name, attempt, now_ns=now_ns)

    def expire(self, now_ns: int) -> list[Command]:
        """End the leases whose ingestor has sent no heartbeat for too long."""
        commands: list[Command] = []
        for lease in self._broker.expire(now_ns):
            commands += self._on_lease_lost(lease.job_id, "its ingestor missed its heartbeats", now_ns=now_ns)
        return commands

    def assign(self, now_ns: int) -> list[Command]:
        """Give waiting jobs to free slots: each attempt is stored, then sent."""
        commands: list[Command] = []
        for lease, slot in self._broker.assign(now_ns):
            if self._realtime.has_job(lease.job_id):
                commands += self._feeds.on_assigned(lease, slot, now_ns=now_ns)
            else:
                commands += self._fetches.on_assigned(lease, slot, now_ns=now_ns)
        return commands + self._handovers.assign(now_ns)

    def _owner_of(self, lease_name: str) -> LeaseOwner:
        if self._handovers.is_shadow(lease_name):
            return self._shadows
        return self._feeds if self._realtime.has_job(lease_name) else self._fetches

    def _on_slot_offered(self, message: work_pb2.WorkerReady, route: Route, *, now_ns: int) -> list[Command]:
        offer = parse_offer(message)
        result = self._broker.offered(offer, route, now_ns=now_ns, takes_over=message.takes_over)
        if result.accepted:
            self._broker.slots.set_count(offer, message.slot_count)
        commands: list[Command] = []
        if result.accepted and offer.exchange not in self._exchanges:
            self._exchanges.add(offer.exchange)
            commands.append(RememberExchange(offer.exchange))
        for job_id, _ in result.lost:
            commands += self._on_lease_lost(job_id, "its ingestor was killed, crashed or was paused", now_ns=now_ns)
        if result.resend is not None:
            commands += self._owner_of(result.resend.job_id).resend(result.resend)
        return commands

    def _on_heartbeat(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        # An attempt calls itself a shadow until the message that promotes it has arrived.
        owner = self._shadows if message.is_shadow else self._owner_of(message.job_id)
        commands = owner.on_heartbeat(message, route, now_ns=now_ns)
        name = self._handovers.lease_name(message.job_id, message.attempt)
        is_renewed = self._broker.lease_for_attempt(name, message.attempt) is not None
        return [*commands, self.ping(route, message if is_renewed else None, now_ns=now_ns)]

    def _on_renewal(self, message: work_pb2.LeaseRenewal, route: Route, *, now_ns: int) -> list[Command]:
        """Renew in bulk the leases of the feeds that need no instruction. The others are asked for a full heartbeat."""
        ping = self._build_ping(now_ns)
        if message.sequence:
            leases = self._broker.leases
            shared = leases.renew_shared(message, route, expires_ns=now_ns + self._lease_ns)
            if shared is None:
                return [SendWork(route, ping)]
            for job_id in self._renew_named_feeds(message, route, ping, now_ns=now_ns).values():
                leases.share(job_id, shared)
            ping.declined_slots.extend(sorted(shared.declined))
            shared.declined.clear()
            job_ids = shared.job_ids
        else:
            job_ids = self._renew_named_feeds(message, route, ping, now_ns=now_ns)
        return [*self._realtime.on_progress(message, job_ids, now_ns=now_ns), SendWork(route, ping)]

    def _renew_named_feeds(
        self, message: work_pb2.LeaseRenewal, route: Route, answer: work_pb2.BrokerPing, *, now_ns: int
    ) -> dict[int, str]:
        """Renew or decline each feed that a renewal names, and fill in the answer. Return the renewed jobs by slot."""
        sender = message.ingestor_id, message.ingestor_epoch
        echo = answer.renewal
        echo.sent_at = message.sent_at
        echo.sequence = message.sequence
        job_ids = {}
        for slot_id, offer_sequence in zip(message.slot_ids, message.offer_sequences, strict=True):
            lease = self._broker.lease_for_offer(*sender, slot_id, offer_sequence)
            if lease is None or not self._realtime.is_steady(lease) or self._handovers.concerns(lease.job_id):
                answer.declined_slots.append(slot_id)
                continue
            self._broker.on_heartbeat(lease.job_id, lease.attempt, route, now_ns=now_ns)
            job_ids[slot_id] = lease.job_id
            echo.slot_ids.append(slot_id)
            echo.offer_sequences.append(offer_sequence)
            if self._realtime.has_no_subscriber(lease.job_id):
                answer.unawaited_slots.append(slot_id)
        return job_ids

    def _on_rejected(self, message: work_pb2.WorkReject, *, now_ns: int) -> list[Command]:
        name = self._handovers.lease_name(message.job_id, message.attempt)
        lease = self._broker.reject(name, message.attempt, now_ns=now_ns)
        job = self._realtime.jobs.get(message.job_id) or self._table.jobs.get(message.job_id)
        if lease is None or job is None:
            return []
        # Keep using the ingestor's slots if the rejection includes a feed position (a cut), because then only the
        # feed's connection may have failed.
        if not message.HasField("cut"):
            self._park_rejecting_slots(message, lease, job.exchange, now_ns=now_ns)
        return self._owner_of(name).on_rejected(name, message, now_ns=now_ns)

    def _park_rejecting_slots(self, message: work_pb2.WorkReject, lease: Lease, exchange: str, *, now_ns: int) -> None:
        """Park or drop the slots that would reject the job again for the same reason."""
        ingestor_id, _ = lease.slot_key
        until_ns = now_ns + message.retry_after_ms * 1_000_000
        if message.reason == _Reject.SHUTTING_DOWN:
            self._broker.drop_free_slots(ingestor_id)
            return
        is_ban = message.reason == _Reject.RATE_LIMITED
        if not is_ban:
            until_ns = max(until_ns, now_ns + _REFUSED_SLOT_NS)
        self._broker.park(lease.slot_key, exchange, until_ns=until_ns, now_ns=now_ns, is_ban=is_ban)

    def _on_lease_lost(self, name: str, why: str, *, now_ns: int) -> list[Command]:
        return self._owner_of(name).on_lost(name, why, now_ns=now_ns)

    def ping(self, route: Route, renewed: work_pb2.WorkHeartbeat | None = None, *, now_ns: int) -> SendWork:
        """Tell an ingestor the epoch; a new one makes it repeat its offers and heartbeats."""
        ping = self._build_ping(now_ns)
        if renewed is not None:
            lease = work_pb2.RenewedLease(job_id=renewed.job_id, attempt=renewed.attempt, sent_at=renewed.sent_at)
            lease.is_unawaited = self._realtime.has_no_subscriber(renewed.job_id)
            ping.renewed.CopyFrom(lease)
        return SendWork(route, ping)

    def _build_ping(self, now_ns: int) -> work_pb2.BrokerPing:
        return work_pb2.BrokerPing(
            broker_epoch=self._epoch,
            sent_at=now_ns,
            term=self._term,
            names_leases=True,
            hands_over=True,
            renews_many=True,
            shares_leases=True,
        )


def is_valid_work_message(message: Message) -> bool:
    """Return whether a message of the work channel has valid ids."""
    if isinstance(message, work_pb2.WorkerReady):
        return (
            0 < len(message.ingestor_id) <= NAME_BYTES_MAX
            and len(message.exchange) <= NAME_BYTES_MAX
            and _EXCHANGE.fullmatch(message.exchange) is not None
            and message.slot_type in _SLOT_TYPES
        )
    if isinstance(message, work_pb2.LeaseRenewal):
        return (
            len(message.ingestor_id) <= NAME_BYTES_MAX
            and len(message.slot_ids) == len(message.offer_sequences)
            and len(message.advanced_slots) == len(message.last_event_times)
        )
    if isinstance(message, work_pb2.ChannelChange):
        return message.ByteSize() <= _CHANGE_BYTES_MAX and message.since <= TIME_NS_MAX
    if (
        isinstance(message, work_pb2.WorkHeartbeat)
        and message.HasField("slot")
        and not is_valid_work_message(message.slot)
    ):
        return False
    return 0 < len(getattr(message, "job_id", "")) <= NAME_BYTES_MAX
