"""The ingestor's loop: broker messages and job events into the slot engine, its commands out."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import count

import structlog
from google.protobuf.message import Message

from ingestors.clock import Clock
from ingestors.exchanges.activity import FetchActivity, set_activity
from ingestors.exchanges.corrections import match_counter
from ingestors.exchanges.exchange import Exchange
from ingestors.feeds.engine.roles import AttemptRole
from ingestors.feeds.service import LiveService
from ingestors.fetch.job_runner import BannedError, JobRunner
from ingestors.slots.engine.job_state import (
    Abandon,
    CancelJob,
    Exit,
    JobKey,
    JobResult,
    Release,
    SendToBroker,
    SetInUse,
    SetRateLimit,
    SetStandby,
    SlotCommand,
    StartJob,
    TakeOver,
)
from ingestors.slots.engine.leases import LIVE_TYPES, SlotEngine
from ingestors.slots.engine.log_watermark import LoggedPosition
from relay.config.forms import split_endpoints
from relay.errors import RelayError
from relay.model.ranges import Range
from relay.observability import Counters, is_orphaned
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import EnvelopeError, decode, encode
from relay.protocol.fetches import FetchPriority
from relay.protocol.leader import LeaderTracker
from relay.protocol.recordings import changed_channel
from relay.protocol.registry import Channel
from relay.protocol.v1 import work_pb2
from relay.transport import AsyncSocket, Context, SocketKind, SocketLimits, open_async_socket, reconnect, try_send
from relay.transport.handshake import refusal_of
from relay.transport.reconnect import ReconnectTimer
from relay.transport.sockets import SendOutcome, key_of, receive, send

__all__ = ["Worker"]

_LOG = structlog.get_logger(__name__)
_TICK_SECONDS = 0.25
_OFFERS_UNSENT_MAX = 200
"""Offers are dropped above this many unsent ones: the broker is unreachable, and they are repeated anyway."""
_ROUNDS_UNSENT_MAX = 2
"""The most unsent heartbeats per job, so that a returning broker need not read hours of them first."""
_UNSENT_MAX = 50_000
"""Every message is dropped above this; the broker recovers a job whose result is lost when its lease ends."""
_MESSAGES_AT_ONCE = 512
"""How many messages of any type are sent, or received, before yielding to the exchanges' connections."""
_COMMANDS_AT_ONCE = 64
"""How many broker commands, such as takeovers, are handled before yielding to the exchanges' connections.

Without yielding, the connections would become stale. Yielding after each command would delay the lease renewals.
"""
_LINGER_MS = 1_000
_FIRST_CHECK_SECONDS = 2
_SILENCE_NS = 15_000_000_000
_PROGRESS_NS = 5_000_000_000
_CHANGES_NS = 15_000_000_000
_SPILL_NS = 30_000_000_000
"""How long the worker waits for the log after a handover. What is left stays on disk for the next start."""


class Worker:
    """Drives one ingestor process.

    Args:
        runner: runs attempts at history and symbols.
        live: runs live attempts; None for an ingestor without a live side.
        exchanges: by name, for rate limits that the broker sets.
        parent_pid: leave when this is no longer the parent process; None to stay.
        corrections: the user's corrections of adapters, which the status names.
    """

    def __init__(
        self,
        engine: SlotEngine,
        runner: JobRunner,
        *,
        live: LiveService | None = None,
        exchanges: Mapping[str, Exchange],
        clock: Clock,
        counters: Counters,
        parent_pid: int | None = None,
        corrections: Sequence[str] = (),
    ) -> None:
        self._corrections = corrections
        self._changes_due_ns = 0
        self._engine = engine
        self._runner = runner
        self._live = live
        self._exchanges = exchanges
        self._clock = clock
        self._counters = counters
        self._parent_pid = parent_pid
        self._changed = asyncio.Event()
        self._unsent_offers = 0
        self._outbox: asyncio.Queue[Message] = asyncio.Queue(_UNSENT_MAX)
        self._jobs: dict[JobKey, asyncio.Task[JobResult]] = {}
        self._activities: dict[JobKey, FetchActivity] = {}
        self._is_over = False
        self._refusal = ""
        self._is_hurried = False
        self._progress_ns = 0
        self._silent = asyncio.Event()
        self._reconnect = ReconnectTimer(_SILENCE_NS)
        self._leader = LeaderTracker(_SILENCE_NS)

    def stop(self, *, within_ns: int, handover_ns: int = 0, may_stay: bool = False) -> None:
        """Start a shutdown, after which :meth:`run` returns. Call this from the loop's thread.

        Args:
            within_ns: how long jobs other than feeds may take to finish.
            handover_ns: how long feeds wait for another ingestor, beyond the time for the snapshots of their books.
                A second call ends that wait.
            may_stay: cancel the shutdown if feeds are left after that time.
        """
        now_ns = self._clock.monotonic_ns()
        if self._engine.is_draining:
            self._is_hurried = True
            if self._engine.handover(now_ns) is not None:
                self._execute(self._engine.drain(now_ns, within_ns=within_ns))
        else:
            _LOG.info("drain_started", running_jobs=len(self._engine.running))
            if handover_ns and self._live is not None:
                handover_ns += self._live.snapshot_fetch_duration_ns()
            self._execute(self._engine.leave(now_ns, handover_ns=handover_ns, within_ns=within_ns, may_stay=may_stay))
        self._changed.set()

    async def run(self, context: Context, endpoint: str, *, message_bytes_max: int) -> None:
        """Serve until stopped, told to shut down, or orphaned. ``endpoint`` may list the managers of a cluster."""
        endpoints = split_endpoints(endpoint)
        limits = SocketLimits(frame_bytes_max=message_bytes_max)
        # Set no socket identity: each connection gets a new routing id, and the messages identify the ingestor.
        sockets = [
            open_async_socket(context, SocketKind.DEALER, connect=[one], limits=limits, server="manager")
            for one in endpoints
        ]
        pumps = [asyncio.create_task(self._receive(sockets, manager)) for manager in range(len(sockets))]
        pumps.append(asyncio.create_task(self._send(sockets)))
        pumps.append(asyncio.create_task(self._diagnose_broker_silence(context, endpoints)))
        try:
            while not self._is_over and not self._is_orphan():
                for pump in pumps:
                    if pump.done():
                        pump.result()
                await self._run_once()
                self._watch_broker(sockets, endpoints)
            await self._cancel_jobs()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._outbox.join(), _LINGER_MS / 1_000)
            await self._wait_for_spill_drain()
        finally:
            for pump in pumps:
                pump.cancel()
            await asyncio.gather(*pumps, return_exceptions=True)
            for socket in sockets:
                socket.close(_LINGER_MS)

    def status(self) -> Mapping[str, object]:
        """Return what ``/status`` shows; called from another thread."""
        warnings = self._warnings()
        return {
            "ready": self._engine.broker_epoch is not None and not self._engine.is_draining and not self._refusal,
            **({"warnings": warnings} if warnings else {}),
            **({"handover": progress} if (progress := self._handover_progress()) else {}),
            "handovers_given_up": self._engine.counts.handovers_given_up,
            "not_handed_over": self._engine.counts.not_handed_over,
            "broker_epoch": self._engine.broker_epoch,
            "free_slots": self._counters.get("slots.free"),
            "running_jobs": self._counters.get("jobs.running"),
            "live_tickers": self._counters.get("live.tickers"),
            "tickers": {} if self._live is None else self._live.tickers,
            "feeds": {} if self._live is None else dict(self._live.feeds),
            "exchanges": {name: x.adapter.capabilities.fidelity.value for name, x in self._exchanges.items()},
        }

    def _warnings(self) -> list[str]:
        warnings = [self._refusal] if self._refusal else []
        if self._live is not None:
            warnings += [f"{changed_channel(one)} may have changed: {one.reason}" for one in self._live.changes]
            warnings += self._live.lane_warnings
        for index, correction in enumerate(self._corrections):
            state = "is in use" if self._counters.get(match_counter(index)) else "is set, but has matched nothing yet"
            warnings.append(f"a correction {state}: {correction}")
        return warnings

    def _report_changes(self, now_ns: int) -> None:
        if self._live is None or now_ns < self._changes_due_ns or self._engine.is_broker_away(now_ns):
            return
        self._changes_due_ns = now_ns + _CHANGES_NS
        for change in self._live.changes:
            self._enqueue_for_broker(change)

    def _handover_progress(self) -> str:
        if (handover := self._engine.handover(self._clock.monotonic_ns())) is None:
            return ""
        left, wait_ns = handover
        if not left:
            is_waiting = self._live is not None and self._live.has_unlogged
            return "all feeds are handed over" + ("; their last records wait for the log" if is_waiting else "")
        return f"{left} feeds left to hand over, for at most {wait_ns // 10**9} s more"

    async def _wait_for_spill_drain(self) -> None:
        """After a handover, wait for the spill to reach the log, because the successors do not fetch those records."""
        if self._live is None or not self._engine.counts.handed_over:
            return
        until_ns = self._clock.monotonic_ns() + _SPILL_NS
        while self._live.has_unlogged and not self._is_hurried and self._clock.monotonic_ns() < until_ns:  # noqa: ASYNC110
            await asyncio.sleep(_TICK_SECONDS)

    async def _run_once(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_TICK_SECONDS):
                await self._changed.wait()
        self._changed.clear()
        for key, activity in self._activities.items():
            self._engine.on_activity(key, waits_for=activity.waits_for, downloaded_bytes=activity.downloaded_bytes)
        self._execute(self._engine.on_timer(self._clock.monotonic_ns()))
        if self._clock.monotonic_ns() >= self._progress_ns and (progress := self._handover_progress()):
            self._progress_ns = self._clock.monotonic_ns() + _PROGRESS_NS
            _LOG.info("handover_progressed", progress=progress, advice="a second signal stops at once")
        self._report_changes(self._clock.monotonic_ns())
        self._counters.set("slots.free", self._engine.free_slots)
        self._counters.set("jobs.running", len(self._engine.running))
        self._counters.set("jobs.started", self._engine.counts.started)
        self._counters.set("requests.repeated", self._engine.counts.repeated_requests)
        self._counters.set("requests.refused", self._engine.counts.refused_requests)
        self._counters.set("leases.lost", self._engine.counts.leases_lost)
        self._counters.set("broker.restarts", self._engine.counts.broker_restarts)

    def _execute(self, commands: list[SlotCommand]) -> None:
        for command in commands:
            if isinstance(command, SendToBroker):
                self._enqueue_for_broker(command.message)
            elif isinstance(command, StartJob):
                task = self._jobs[command.key] = asyncio.create_task(self._run_job(command.key, command.request))
                # Use a done callback, because it runs even if the task is cancelled before it starts.
                task.add_done_callback(partial(self._on_job_done, command.key, command.request.ticker))
            elif isinstance(command, CancelJob):
                self._cancel(command)
            elif isinstance(command, Release | SetStandby | SetInUse | Abandon):
                self._apply_attempt_command(command)
            elif isinstance(command, TakeOver) and self._live is not None:
                self._live.take_over(command.key, command.feed, command.cut)
            elif isinstance(command, SetRateLimit):
                self._set_rate_limit(command)
            elif isinstance(command, Exit):
                self._is_over = True

    def _apply_attempt_command(self, command: Release | SetStandby | SetInUse | Abandon) -> None:
        attempt = None if self._live is None else self._live.attempt_of(command.key)
        if attempt is None:
            return
        if isinstance(command, Release):
            attempt.release(command.successor, command.from_ns)
        elif isinstance(command, SetStandby):
            attempt.set_standby(command.attempt, command.from_ns)
        elif isinstance(command, SetInUse):
            attempt.set_in_use(is_in_use=command.is_in_use)
        else:
            attempt.abandon(reads_on=command.reads_on)

    async def _run_job(self, key: JobKey, request: work_pb2.DataRequest) -> JobResult:
        def progress(rows: int, covered: tuple[Range, ...], newest_ns: int) -> None:
            self._engine.on_progress(key, rows=rows, covered=covered, last_event_ns=newest_ns)

        def on_live_progress(ticks: int, newest_ns: int, logged: LoggedPosition) -> None:
            self._engine.on_progress(key, rows=ticks, last_event_ns=newest_ns, logged=logged)

        if (exchange := self._exchanges.get(request.ticker.rpartition(".")[2])) is not None:
            exchange.learn_from(request)
        if request.type in LIVE_TYPES and self._live is not None:
            return await self._live.run(
                request,
                on_live_progress,
                partial(self._engine.lease_end_ns, key),
                partial(self._engine.is_confirmed, key),
                partial(self._report_state, self._live, key, request),
            )
        self._activities[key] = FetchActivity(FetchPriority.from_wire(request.priority))
        set_activity(self._activities[key])
        return await self._runner.run(request, progress, lambda text: self._engine.on_notice(key, text))

    def _report_state(self, live: LiveService, key: JobKey, request: work_pb2.DataRequest) -> None:
        if (attempt := live.attempt_of(key)) is None:
            self._engine.on_notice(key, live.problem(request), log_error=live.log_error(request))
            return
        self._engine.on_notice(key, attempt.problem(), log_error=attempt.feed.output.refusal())
        self._report_role(key, attempt.role)
        # Repeat the flag, because the broker may have sent it before the feed started.
        attempt.set_in_use(is_in_use=self._engine.is_in_use(key))

    def _report_role(self, key: JobKey, role: AttemptRole) -> None:
        self._engine.on_shadow_buffering(key, role.holds_from)
        if (standby := role.reported_standby) is None:
            self._engine.on_standby(key, 0, None)
        else:
            self._engine.on_standby(key, standby.attempt, standby.mark)

    def _on_job_done(self, key: JobKey, ticker: str, task: asyncio.Task[JobResult]) -> None:
        self._jobs.pop(key, None)
        self._activities.pop(key, None)
        self._changed.set()
        exchange = ticker.rpartition(".")[2]
        now_ns = self._clock.monotonic_ns()
        try:
            result = task.result()
        except BannedError as error:
            _LOG.warning("exchange_parked", exchange=exchange, seconds=error.duration_ns // 10**9)
            self._execute(self._engine.on_banned(key, exchange=exchange, duration_ns=error.duration_ns, now_ns=now_ns))
            return
        except asyncio.CancelledError:
            result = JobResult(False, 0, ErrorCode.CANCELLED, "cancelled")
        except RelayError as error:
            result = JobResult(False, 0, error.code, str(error))
        except Exception as error:  # noqa: BLE001 - one broken job must not end the others
            _LOG.exception("job_broke", job_id=key.job_id, ticker=ticker)
            result = JobResult(False, 0, ErrorCode.INTERNAL, f"{type(error).__name__}: {error}"[:500])
        if not self._is_over:
            self._execute(self._engine.on_finished(key, result, now_ns))

    def _cancel(self, command: CancelJob) -> None:
        _LOG.info("job_stopped", job_id=command.key.job_id, attempt=command.key.attempt, code=command.code)
        task = self._jobs.get(command.key)
        if task is not None:
            task.cancel()

    async def _cancel_jobs(self) -> None:
        self._is_over = True
        tasks = list(self._jobs.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _set_rate_limit(self, command: SetRateLimit) -> None:
        for exchange in self._exchanges.values():
            if exchange.gate is not None and exchange.gate.host == command.host:
                exchange.set_weight_per_minute(command.weight_per_minute)

    def _enqueue_for_broker(self, message: Message) -> None:
        is_offer = isinstance(message, work_pb2.WorkerReady)
        is_surplus = is_offer and self._unsent_offers >= _OFFERS_UNSENT_MAX
        is_heartbeat = isinstance(message, work_pb2.WorkHeartbeat | work_pb2.LeaseRenewal)
        if is_heartbeat and self._engine.is_broker_away(self._clock.monotonic_ns()):
            is_surplus = self._outbox.qsize() >= _OFFERS_UNSENT_MAX + _ROUNDS_UNSENT_MAX * len(self._jobs)
        if self._outbox.full() or is_surplus:
            self._counters.add("broker.unsent")
            return
        self._unsent_offers += is_offer
        self._outbox.put_nowait(message)

    def _watch_broker(self, sockets: list[AsyncSocket], endpoints: list[str]) -> None:
        """Reconnect after a long silence, because a working broker answers every offer and heartbeat."""
        if self._reconnect.failed(self._clock.monotonic_ns()):
            self._counters.add("broker.reconnects")
            self._silent.set()
            for socket, endpoint in zip(sockets, endpoints, strict=True):
                reconnect(socket, endpoint)

    async def _diagnose_broker_silence(self, context: Context, endpoints: list[str]) -> None:
        """Find out with a separate handshake whether a silent broker has refused this ingestor, and why."""
        await asyncio.sleep(_FIRST_CHECK_SECONDS)
        if self._engine.broker_epoch is None:
            self._silent.set()
        while await self._silent.wait():
            self._silent.clear()
            for endpoint in endpoints:
                if error := await asyncio.to_thread(refusal_of, endpoint, key_of(context), "manager", is_part=True):
                    self._refusal = str(error)
                    _LOG.error("broker_refused", error=self._refusal)

    async def _receive(self, sockets: list[AsyncSocket], manager: int) -> None:
        orders = 0
        received = 0
        while True:
            if orders == _COMMANDS_AT_ONCE or received == _MESSAGES_AT_ONCE:
                orders = 0
                received = 0
                await asyncio.sleep(0)
            received += 1
            # Try a non-blocking receive first. It is far cheaper than awaiting, and thousands of feeds may start at
            # once.
            frames = receive(sockets[manager]) or await sockets[manager].recv_multipart()
            self._reconnect.record_success()
            self._refusal = ""
            try:
                envelope = decode(frames, Channel.WORK_TO_INGESTOR)
            except EnvelopeError as error:
                self._counters.add(f"rejected.{error.reason}")
                continue
            now_ns = self._clock.monotonic_ns()
            if isinstance(envelope.message, work_pb2.BrokerPing):
                self._leader.claim(manager, envelope.message.term, now_ns)
            if self._leader.leader(now_ns) in (manager, None):
                message = envelope.message
                if isinstance(message, work_pb2.IngestorControl) and message.action == message.REFETCH and self._live:
                    self._live.refetch(message.lost)
                self._execute(self._engine.on_message(message, now_ns))
                # Pings do not wake the loop, so that the heartbeats of one iteration share a message.
                if not isinstance(message, work_pb2.BrokerPing):
                    self._changed.set()
                    orders += 1

    async def _send(self, sockets: list[AsyncSocket]) -> None:
        for sent in count(1):
            if sent % _MESSAGES_AT_ONCE == 0:
                await asyncio.sleep(0)
            message = await self._outbox.get()
            self._unsent_offers -= isinstance(message, work_pb2.WorkerReady)
            frames = encode(message)
            # Send to every manager, without waiting for one that is down.
            if len(sockets) == 1:
                # Await the last send, because a non-blocking one may consume the socket event that the pending receive
                # needs.
                if self._outbox.empty() or send(sockets[0], frames) is not SendOutcome.SENT:
                    await sockets[0].send_multipart(frames)
            else:
                while not any([await try_send(socket, frames) for socket in sockets]):  # noqa: ASYNC110
                    await asyncio.sleep(_TICK_SECONDS)
            self._outbox.task_done()

    def _is_orphan(self) -> bool:
        if not is_orphaned(self._parent_pid):
            return False
        _LOG.warning("parent_vanished", parent_pid=self._parent_pid)
        return True
