"""The job table as a replicated state machine, and the leader's access to it."""

from __future__ import annotations

import struct
import time
import zlib
from collections.abc import Sequence
from pathlib import Path

from relay.errors import StorageError
from relay.manager.cluster.codec import FIRST, LAST, VERSION, Prune, check_version, decode_batch, encode_batch
from relay.manager.engine.commands import Change
from relay.manager.engine.model import StoredOutcome, StoredRequest, StoredState
from relay.manager.inbox_table import InboxTable
from relay.manager.store_sqlite import ConflictError, SqliteJobStore
from relay_accel.raft import Node, NotLeaderError

__all__ = ["Applied", "Replica", "ReplicatedJobStore"]

Applied = int | StorageError
"""The result of applying a batch: the number of pruned jobs, or the error with which every replica refuses it."""
_HEADER = struct.Struct("<BI")


class Replica:
    """This node's copy of the job table: a scratch file that is rebuilt from the Raft log at each start."""

    def __init__(self, path: Path, content: bytes = b"") -> None:
        self._path = path
        self._parts = b""
        self.table = self._open(content)

    def apply(self, command: bytes) -> Applied:
        """Apply a batch once its last part is there. A failing disk raises, which stops only this node."""
        check_version(command[0])
        # The first part of a new batch discards any incomplete batch that a former leader left behind.
        self._parts = (b"" if command[1] & FIRST else self._parts) + command[2:]
        if not command[1] & LAST:
            return 0
        changes = decode_batch(self._parts)
        self._parts = b""
        try:
            self.table.commit([change for change in changes if not isinstance(change, Prune)])
        except ConflictError as error:
            return error
        return sum(self.table.prune(ended_before_ns=c.ended_before_ns) for c in changes if isinstance(c, Prune))

    def snapshot(self) -> bytes:
        """Return the unfinished batch, if any, and the compressed database file."""
        return _HEADER.pack(VERSION, len(self._parts)) + self._parts + zlib.compress(self.table.dump(), 1)

    def restore(self, snapshot: bytes) -> None:
        """Replace the table."""
        version, length = _HEADER.unpack_from(snapshot)
        check_version(version)
        self.close()
        self._parts = snapshot[_HEADER.size : _HEADER.size + length]
        self.table = self._open(zlib.decompress(snapshot[_HEADER.size + length :]))

    def close(self) -> None:
        """Close the table and remove its file."""
        self.table.close()
        self._path.unlink(missing_ok=True)

    def _open(self, content: bytes) -> SqliteJobStore:
        for suffix in ("-wal", "-journal"):
            Path(f"{self._path}{suffix}").unlink(missing_ok=True)
        self._path.write_bytes(content)
        return SqliteJobStore(self._path, is_durable=False)


class ReplicatedJobStore:
    """The :class:`~relay.manager.ports.JobStore` of one term of leadership; waits until the replica is up to date.

    When the term ends, writes raise ``NotLeaderError`` or ``LeadershipLostError``. The batch may still be committed
    then, so the client gets no answer and asks the next leader.

    Attributes:
        confirmed_ns: monotonic time at which this node was last known to lead.
    """

    def __init__(self, node: Node[Applied], replica: Replica) -> None:
        self._node = node
        self._replica = replica
        self.confirmed_ns = time.monotonic_ns()
        with node.read() as term:
            self.term = term

    def confirm(self) -> None:
        """Have a majority confirm the term, so that a leader that was cut off gives no stale answers."""
        started_ns = time.monotonic_ns()
        with self._node.read() as term:
            if term != self.term:
                raise NotLeaderError(None)
        self.confirmed_ns = started_ns

    @property
    def inbox(self) -> InboxTable:
        return self._replica.table.inbox

    def load(self) -> StoredState:
        return self._replica.table.load()

    def find(self, request_id: str) -> StoredRequest | None:
        return self._replica.table.find(request_id)

    def outbox(self, *, published_since_ns: int) -> Sequence[StoredOutcome]:
        return self._replica.table.outbox(published_since_ns=published_since_ns)

    def commit(self, changes: Sequence[Change]) -> None:
        self._replicate(changes)

    def prune(self, *, ended_before_ns: int) -> int:
        return self._replicate([Prune(ended_before_ns)])

    def close(self) -> None:
        """Do nothing: the node and the replica outlive the term."""

    def _replicate(self, changes: Sequence[Change | Prune]) -> int:
        started_ns = time.monotonic_ns()
        *_, result = (self._node.propose(command, term=self.term) for command in encode_batch(changes))
        self.confirmed_ns = started_ns
        if isinstance(result, StorageError):
            raise result
        return result
