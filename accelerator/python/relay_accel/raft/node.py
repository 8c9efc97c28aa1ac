"""A Python object as a replicated state machine."""

from __future__ import annotations

import logging
import os
import select
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import Any, Self

from relay_accel._native import AccelError, ArgumentError, BusyError, Counters
from relay_accel._raft import NodeHandle
from relay_accel.forks import Owner
from relay_accel.meter import Meter
from relay_accel.raft.arguments import Deadline, check_bytes, holds_node
from relay_accel.raft.errors import LeadershipLostError, NotLeaderError, WedgedError, invalid
from relay_accel.raft.machine import StateMachine, recover, snapshot_of
from relay_accel.raft.status import Member, Status

__all__ = ["Node", "StateMachine", "recover"]

_POLL_S = 0.05
_ANSWER_S_MIN = 0.5
_SNAPSHOT_RETRY_S = 5.0
_STALL_S_MAX = 86_400
_COUNTERS = [label for _, label in Counters.standard() if label.startswith("clu.")] + ["sys.errors"]
_NO_MAJORITY = "is a majority of the cluster running?"
_BUSY = "the state machine is busy"
_OUTCOME_UNKNOWN = "this node stopped leading before the command was committed; it may still take effect"


class Node[T]:
    """One member of a Raft cluster. Thread-safe.

    Args:
        machine: restored from the folder at each start.
        folder: this node's log, vote and snapshots.
        address: ``HOST:PORT`` at which the other members reach it.
        join: addresses of other members. A new node catches up and then votes, replacing any member at its address.
        bootstrap: if the folder is new and nobody answers at ``join``, found a cluster with the machine's state.
        secret: at least 16 bytes, the same on all members; optional on loopback. Traffic is not encrypted.
        bind: where to listen, if not at ``address``.
        election_timeout: the shortest, in seconds; the longest is twice that.
        snapshot_every: log entries between snapshots. If the state exceeds 1 MiB, the next snapshot also waits until
            the log has grown to half the state's size.
        background: apply on a thread of the node's own. Otherwise one thread uses the node and calls :meth:`tick`
            whenever :meth:`fileno` is readable.
        stall_timeout: if :meth:`tick` does not run for this many seconds, the node leaves the leadership to others
            until it runs again. Without ``background``, call :meth:`tick` more often than that, also when idle.

    Raises:
        StorageError: code ``DAMAGED`` names the file; move the folder aside and join again.
        AccessError: code ``WRONG_CLUSTER`` or ``WRONG_SECRET``.
        BusyError: the folder is new and nobody answers at ``join``.
    """

    def __init__(
        self,
        machine: StateMachine[T],
        folder: str | os.PathLike[str],
        address: str,
        *,
        join: Sequence[str] = (),
        bootstrap: bool = False,
        secret: bytes = b"",
        bind: str | None = None,
        election_timeout: float = 0.15,
        snapshot_every: int = 10_000,
        background: bool = True,
        stall_timeout: float | None = None,
    ) -> None:
        if stall_timeout is not None and not 2 * _POLL_S <= stall_timeout <= _STALL_S_MAX:
            raise invalid(f"expected a stall_timeout of {2 * _POLL_S} to {_STALL_S_MAX} s, found {stall_timeout}")
        if not 0.03 <= election_timeout <= 60:
            raise invalid(f"expected an election_timeout of 0.03 to 60 seconds, found {election_timeout}")
        if not 1 <= snapshot_every < 2**64:
            raise invalid(f"expected a snapshot_every of 1 or more entries, found {snapshot_every}")
        check_bytes("the secret to be", secret)
        self._stall_ns = None if stall_timeout is None else int(stall_timeout * 1e9)
        self._machine, self._election_s, self._address = machine, election_timeout, address
        state, seeds = snapshot_of(machine) if bootstrap else None, [join] if isinstance(join, str) else list(join)
        if not (bootstrap or seeds or holds_node(folder)):
            raise invalid(f"{folder} holds no node yet; pass join=[...], or bootstrap=True to found a cluster")
        self._handle = NodeHandle(
            folder, address, bind, seeds, state, secret, int(election_timeout * 1e9), snapshot_every
        )
        self._poller = select.poll()
        self._poller.register(self.fileno(), select.POLLIN)
        # `_changed` guards the pending futures and is held only briefly.
        # The application's code runs under `_machine_lock`.
        self._changed, self._machine_lock, self._closed = threading.Condition(), threading.Lock(), threading.Event()
        self._pending: dict[tuple[int, int], Future[Any]] = {}
        self._applied, self._applied_term, self._owner = 0, 0, Owner("node")
        self._meter: Meter | None = None
        self._failed_snapshots = 0
        self._holder: int | None = None
        self._failure: str | None = None
        self._saver: threading.Thread | None = None
        self._applier = threading.Thread(target=self._run, name="raft-apply", daemon=True) if background else None
        if self._applier is not None:
            self._applier.start()

    @property
    def leader_term(self) -> int | None:
        """The current term if this node leads, else None."""
        return self._handle.state()[0]

    def status(self) -> Status:
        """Return this node's view of the cluster."""
        applied = self._applied
        cluster, own, role, term, leader, commit, snapshot, refused, rows = self._handle.status()
        members = tuple(Member(*row[:3], *(row[3] or (None, None))) for row in rows)
        return Status(f"{cluster:016x}", own, role, term, leader, commit, applied, snapshot, *refused, members)

    def count_into(self, counters: Counters) -> None:
        """Report to the standard ``clu.*`` and ``sys.*`` counters of a set. Call it once."""

        def totals() -> list[int]:
            return [*self._handle.totals(), self._failed_snapshots + (self._failure is not None)]

        self._meter = Meter(counters, _COUNTERS, totals, gauges=("clu.term", "clu.commit.index"))

    def propose(self, command: bytes, *, term: int | None = None, timeout: float | None = None) -> T:
        """Replicate a command of up to 1 MiB; return what ``apply`` returned once a majority has it on disk.

        Args:
            term: refuse unless the node is the leader in this term. Use it for a command that depends on state read in
                that term.

        Raises:
            NotLeaderError, BusyError: the command had no effect.
            LeadershipLostError, TimeoutError: it may still take effect.
        """
        self._check_may_wait()
        deadline = Deadline(timeout)
        return self._wait_for_result(self.submit(command, term=term), deadline)

    def submit(self, command: bytes, *, term: int | None = None) -> Future[T]:
        """Like :meth:`propose`, without waiting. ``asyncio.wrap_future`` makes the result awaitable.

        This is the only request allowed within the future's callbacks and within :meth:`read`.
        """
        self._owner.check()
        with self._changed:
            self._raise_if_failed()
            return self._add_pending_future(self._handle.propose(command, term))

    @contextmanager
    def read(self, *, timeout: float | None = None) -> Iterator[int]:
        """Lock the machine for a linearizable read: all acknowledged commands are applied. Yields the term.

        Raises:
            NotLeaderError: this node does not lead, or no majority confirms that it does.
        """
        self._check_may_wait()
        self._raise_if_failed()
        deadline, ticket = Deadline(timeout), self._handle.start_read()
        self._wait(lambda: self._handle.read_index(ticket) is not None, deadline)
        index = self._handle.read_index(ticket) or self.status().commit
        self._wait(lambda: self._applied >= index, deadline, _BUSY)
        with self._lock_state_machine(deadline):
            self._raise_if_failed()
            yield ticket[0]

    def wait_ready(self, timeout: float | None = 30) -> None:
        """Wait until this node votes, knows a leader, and has applied everything from before that leader's election."""

        def is_ready() -> bool:
            status = self.status()
            # The commit index is not stored, so it is too low until the leader has committed an entry of its own term.
            is_current = self._applied_term == status.term and status.applied >= status.commit
            return status.role in ("leader", "follower") and bool(status.leader) and is_current

        try:
            self._wait(is_ready, Deadline(timeout))
        except TimeoutError:
            if (status := self.status()).role != "learner":
                raise
            advice = (
                "it is catching up, or the cluster already has seven voters"
                if status.leader
                else f"no leader has reached it at {self._address}: is that address right, and {_NO_MAJORITY}"
            )
            raise TimeoutError(f"this node is still a learner after {timeout} s; {advice}") from None

    def transfer(self, to: int | None = None) -> bool:
        """Hand leadership to a member's id, by default the most up-to-date one; return whether another node leads."""
        self._check_may_wait()
        self._handle.transfer(to)
        with suppress(TimeoutError):
            self._wait(lambda: self.leader_term is None and bool(self.status().leader), Deadline(2 * self._election_s))
            return True
        return False

    def remove(self, member: int, *, timeout: float | None = None) -> None:
        """On the leader: remove another member, by id, for good.

        Raises:
            BusyError: code ``NO_MAJORITY`` if no majority of the other voters answers. Nothing was changed.
        """
        self._check_may_wait()
        deadline, (_, heartbeat) = Deadline(timeout), self._handle.start_read()
        answered_by, appended = time.monotonic() + max(2 * self._election_s, _ANSWER_S_MIN), []

        def is_appended() -> bool:
            try:
                with self._changed:
                    appended.append(self._add_pending_future(self._handle.remove(member, heartbeat)))
            except BusyError as error:
                if error.code != "NO_MAJORITY" or time.monotonic() >= answered_by:
                    raise
            return bool(appended)

        self._wait(is_appended, deadline)
        self._wait_for_result(appended[0], deadline)

    def fileno(self) -> int:
        """Return a descriptor that is readable when :meth:`tick` has work."""
        return self._handle.fileno()

    def tick(self) -> None:
        """Apply what is committed, and take a snapshot if one is due.

        Raises:
            WedgedError: the node has stopped.
        """
        self._check_may_wait()
        with self._lock_state_machine(None):
            self._tick()

    def close(self, *, hand_over: bool = True) -> None:
        """Stop; the node remains a member. A leader first hands over, which spares the others an election timeout."""
        if self._closed.is_set() or not self._owner.is_current:
            return
        self._check_may_wait()
        # RuntimeError: another thread has closed the node meanwhile.
        with suppress(NotLeaderError, ArgumentError, WedgedError, RuntimeError):
            if hand_over:
                self.transfer()
        self._closed.set()
        if self._applier is not None:
            self._applier.join()
        if self._saver is not None:
            self._saver.join()
        with self._lock_state_machine(None):
            with self._changed:
                self._handle.close()
                abandoned = self._pop_abandoned(None)
            self._fail(abandoned)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _tick(self) -> None:
        self._raise_if_failed()
        try:
            self._apply_committed_entries()
        except BaseException as error:
            # Stop the node even on KeyboardInterrupt: entries were polled but not applied, so its state is invalid.
            with self._changed:
                failure = self._failure = f"the state machine failed after entry {self._applied}: {error!r}"
                self._handle.wedge(failure)
                abandoned = self._pop_abandoned(None)
            self._fail(abandoned)
            if isinstance(error, Exception):
                raise WedgedError(failure) from error
            raise
        finally:
            if self._meter is not None and not self._closed.is_set():
                self._meter.update()
        self._raise_if_failed()

    def _apply_committed_entries(self) -> None:
        # Poll under the lock, so that no entry is applied before its proposer has registered a future for the result.
        with self._changed:
            steps = self._handle.poll()
        for term, index, is_snapshot, data in steps:
            result = None
            if data is not None:
                result = (self._machine.restore if is_snapshot else self._machine.apply)(data)
            self._applied, self._applied_term = index, term
            if not is_snapshot and (future := self._pending.pop((term, index), None)):
                future.set_result(result)
        if self._stall_ns is not None:
            self._handle.keep_alive(self._stall_ns)
        with self._changed:
            leader_term, is_snapshot_due, self._failure = self._handle.state()
            abandoned = self._pop_abandoned(leader_term)
        self._fail(abandoned)
        if is_snapshot_due and not (self._saver and self._saver.is_alive()):
            state = snapshot_of(self._machine)
            self._saver = threading.Thread(
                target=self._save_snapshot, args=(self._applied, state), name="raft-snapshot", daemon=True
            )
            self._saver.start()

    def _save_snapshot(self, index: int, state: bytes) -> None:
        try:
            self._handle.save_snapshot(index, state)
        except AccelError as error:
            self._failed_snapshots += 1
            logging.getLogger(__name__).warning("the snapshot was not saved, so the log keeps growing: %s", error)
            self._closed.wait(_SNAPSHOT_RETRY_S)

    def _add_pending_future(self, position: tuple[int, int]) -> Future[T]:
        future = self._pending[position] = Future()
        future.set_running_or_notify_cancel()
        return future

    def _pop_abandoned(self, leader_term: int | None) -> list[Future[Any]]:
        abandoned = []
        while self._pending and (oldest := next(iter(self._pending)))[0] != leader_term:
            abandoned.append(self._pending.pop(oldest))
        self._changed.notify_all()
        return abandoned

    def _fail(self, futures: list[Future[Any]]) -> None:
        for future in futures:
            future.set_exception(
                LeadershipLostError(_OUTCOME_UNKNOWN) if self._failure is None else WedgedError(self._failure)
            )

    @contextmanager
    def _lock_state_machine(self, deadline: Deadline | None) -> Iterator[None]:
        is_held = self._machine_lock.acquire(blocking=deadline is None)
        while deadline is not None and not is_held:
            is_held = self._machine_lock.acquire(timeout=deadline.next_slice(_BUSY))
        try:
            self._holder = threading.get_ident()
            yield
        finally:
            self._holder = None
            self._machine_lock.release()

    def _check_may_wait(self) -> None:
        """Raise if this thread holds the state machine's lock: waiting would deadlock or apply entries out of order."""
        self._owner.check()
        if self._holder == threading.get_ident():
            raise RuntimeError(
                "cannot wait for the node inside read(), the state machine or a future's callback; "
                "use submit(), or make this call afterwards"
            )

    def _raise_if_failed(self) -> None:
        if self._failure is not None:
            raise WedgedError(self._failure)

    def _wait_for_result(self, future: Future[T], deadline: Deadline) -> T:
        if self._applier is None:
            self._wait(future.done, deadline)
        # Wait on the future instead of the condition, so that later commands of the same batch do not delay the result.
        while not future.done():
            left = deadline.next_slice(_NO_MAJORITY if self._holder is None else f"{_BUSY}, or {_NO_MAJORITY}")
            with suppress(TimeoutError):
                future.exception(left)
        return future.result()

    def _wait(self, is_met: Callable[[], bool], deadline: Deadline, advice: str = _NO_MAJORITY) -> None:
        self._check_may_wait()
        while True:
            with self._changed:
                if is_met():
                    return
                self._raise_if_failed()
                left = deadline.next_slice(advice)
                if self._applier is not None:
                    self._changed.wait(left)
                    continue
            with self._lock_state_machine(deadline):
                self._poller.poll(left * 1000)
                self._tick()

    def _run(self) -> None:
        try:
            while not self._closed.is_set():
                self._poller.poll(_POLL_S * 1000)
                self.tick()
        except WedgedError:
            logging.getLogger(__name__).exception("the Raft node has stopped")
