"""The event log offsets up to which a table is stored. They are kept in the table's own commits.

When log records are read again, each table skips those before its own stored offsets. So a lost checkpoint or a crash
between two commits does no harm. Offsets apply only to the log that they came from: if the cluster id or the topic id
differs, no record is skipped.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.table import Table
from pyiceberg.table.snapshots import Snapshot

__all__ = [
    "HISTORY_JOB",
    "SourceOffsets",
    "covered_offsets",
    "has_offsets",
    "latest_offset_properties",
    "snapshots_with_offsets",
    "stored_offsets",
]

HISTORY_JOB = "history"
"""Name under which the history job keeps its offsets."""

_JOB = "market-relay.job"
_SOURCE = "market-relay.source"
_OFFSETS = "market-relay.offsets"
_COVERED_OFFSETS_KEY = "market-relay.covered-offsets"
_BATCH = "market-relay.batch-id"
_APPENDED_BEFORE_KEY = "market-relay.appended-before-ms"
_IDLE_TABLES_KEY = "market-relay.idle-tables"
_SOURCES_MAX = 4


@dataclass(frozen=True, slots=True)
class SourceOffsets:
    """End offsets (after the last record) of every partition of one topic.

    Attributes:
        job: fixed name of the writing job.
        cluster_id, topic_id: which log these offsets belong to.
        end_offsets: by partition.
        before_ms: see :class:`relay.eventlog.cursor.LogCursor`.
        idle: the job's other tables that have nothing to store up to these offsets, and so need no commit. Each table's
            name maps to the :attr:`digest` of its own stored offsets, so the entry stops matching if that table is
            rolled back.
    """

    job: str
    cluster_id: str
    topic_id: str
    end_offsets: Mapping[int, int] = field(default_factory=dict)
    before_ms: int = field(default=0, compare=False)
    idle: Mapping[str, str] = field(default_factory=dict, compare=False)

    @property
    def digest(self) -> str:
        """A hash of the offsets, short because every snapshot repeats it and every commit rewrites all snapshots."""
        return hashlib.sha256(_offsets_to_json(self.end_offsets).encode()).hexdigest()[:16]

    def summary(self, *, batch_id: int, covered: SourceOffsets | None = None) -> dict[str, str]:
        """Return the snapshot properties that keep these offsets.

        Args:
            batch_id: information only.
            covered: offsets of the same log before which every batch has its coverage row already.
        """
        kept = {
            _JOB: self.job,
            _SOURCE: f"{self.cluster_id}/{self.topic_id}",
            _OFFSETS: _offsets_to_json(self.end_offsets),
            _BATCH: str(batch_id),
            _APPENDED_BEFORE_KEY: str(self.before_ms),
        }
        if self.idle:
            kept[_IDLE_TABLES_KEY] = json.dumps(dict(self.idle))
        return kept if covered is None else kept | {_COVERED_OFFSETS_KEY: _offsets_to_json(covered.end_offsets)}

    def advanced(self, end_offsets: Mapping[int, int], before_ms: int = 0) -> SourceOffsets:
        """Return these offsets moved forward; never back."""
        merged = {p: max(o, self.end_offsets.get(p, 0)) for p, o in {**self.end_offsets, **end_offsets}.items()}
        return SourceOffsets(self.job, self.cluster_id, self.topic_id, merged, before_ms)

    def behind(self, end_offsets: Mapping[int, int]) -> int:
        """Return by how many records these offsets lag behind ``end_offsets``."""
        return sum(max(0, offset - self.end_offsets.get(p, 0)) for p, offset in end_offsets.items())

    def fresh(self, rows: pa.Table, *, partition: str = "log_partition", offset: str = "log_offset") -> pa.Table:
        """Return the rows at or after these offsets.

        Args:
            rows: of records of this topic.
            partition, offset: the columns with each row's log position.
        """
        for number, end in self.end_offsets.items():
            old = pc.and_(
                pc.equal(rows[partition], pa.scalar(number, rows[partition].type)), pc.less(rows[offset], end)
            )
            rows = rows.filter(pc.invert(old)) if pc.any(old).as_py() else rows
        return rows


def stored_offsets(table: Table, *, job: str, cluster_id: str, topic_id: str) -> SourceOffsets:
    """Return the offsets that the newest commit of a job has kept; empty when it has none for this log."""
    return _newest_offsets(table, _OFFSETS, job, cluster_id, topic_id)


def covered_offsets(table: Table, *, job: str, cluster_id: str, topic_id: str) -> SourceOffsets:
    """Return the offsets up to which every batch had its coverage row at a job's newest commit.

    Only commits of ``market.tick_bars`` carry these offsets, for records that add no coverage rows.
    """
    return _newest_offsets(table, _COVERED_OFFSETS_KEY, job, cluster_id, topic_id)


def has_offsets(snapshot: Snapshot) -> bool:
    """Return whether a commit keeps a job's offsets."""
    return _OFFSETS in _properties(snapshot)


def snapshots_with_offsets(table: Table) -> set[int]:
    """Return the snapshots that keep the offsets of each job and log: expiry must leave them.

    For each job, those of its last :data:`_SOURCES_MAX` topics; a deleted topic's id never returns.
    """
    found: dict[tuple[str, str, str], int] = {}
    sources: dict[str, list[str]] = {}
    for snapshot in _lineage(table):
        kept = _properties(snapshot)
        job = kept.get(_JOB)
        source = kept.get(_SOURCE)
        if job is None or source is None:
            continue
        known = sources.setdefault(job, [])
        if source not in known and len(known) < _SOURCES_MAX:
            known.append(source)
        for name in (_OFFSETS, _COVERED_OFFSETS_KEY):
            if name in kept and source in known:
                found.setdefault((name, job, source), snapshot.snapshot_id)
    return set(found.values())


def latest_offset_properties(table: Table) -> dict[str, str]:
    """Return the snapshot properties with the newest offsets, so that a commit without row changes can keep them.

    Older snapshots and their files can then expire. The offsets of other jobs and logs are not copied.
    """
    for snapshot in _lineage(table):
        kept = _properties(snapshot)
        if _OFFSETS in kept:
            return {name: text for name, text in kept.items() if name.startswith("market-relay.")}
    return {}


def _newest_offsets(table: Table, name: str, job: str, cluster_id: str, topic_id: str) -> SourceOffsets:
    for snapshot in _lineage(table):
        kept = _properties(snapshot)
        if name in kept and kept.get(_JOB) == job and kept.get(_SOURCE) == f"{cluster_id}/{topic_id}":
            offsets = {int(p): int(o) for p, o in json.loads(kept[name]).items()}
            idle = json.loads(kept.get(_IDLE_TABLES_KEY, "{}")) if name == _OFFSETS else {}
            return SourceOffsets(job, cluster_id, topic_id, offsets, int(kept.get(_APPENDED_BEFORE_KEY, 0)), idle)
    return SourceOffsets(job, cluster_id, topic_id)


def _lineage(table: Table) -> Iterator[Snapshot]:
    """Yield the head and its ancestors, newest first, across the gaps that expiry leaves.

    Expiry clears the parent id of a snapshot whose parent it removes, so a gap looks like the start. What precedes
    it is found by the sequence number, which rises with each commit.
    """
    by_id = {snapshot.snapshot_id: snapshot for snapshot in table.metadata.snapshots}
    snapshot = table.current_snapshot()
    while snapshot is not None:
        yield snapshot
        parent_id = snapshot.parent_snapshot_id
        number = snapshot.sequence_number or 0
        snapshot = by_id.get(parent_id) if parent_id is not None else None
        if snapshot is None:
            older = (other for other in by_id.values() if (other.sequence_number or 0) < number)
            snapshot = max(older, key=lambda other: other.sequence_number or 0, default=None)


def _properties(snapshot: Snapshot) -> Mapping[str, str]:
    return snapshot.summary.additional_properties if snapshot.summary is not None else {}


def _offsets_to_json(end_offsets: Mapping[int, int]) -> str:
    return json.dumps({str(p): o for p, o in sorted(end_offsets.items())})
