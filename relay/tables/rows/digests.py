"""A digest of the exchange's values in some rows, whatever their order, files and sources. Spec 0004 defines it."""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.form import own_columns
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import TIME_STEP_NS, matching_of
from relay.model.kinds.registry import GAP, TICK
from relay.model.kinds.storage import STORED_NUMBER

__all__ = ["Digest", "bars_digest", "has_digest", "records_digest"]

_Words = npt.NDArray[np.uint64]
_BAR_VALUES = ("open", "high", "low", "close", "volume")
_NULL = np.uint64(2**63)
"""The 64-bit word that encodes null. As both halves of a decimal it exceeds 38 digits, so no value equals it."""


class Digest:
    """Sums a hash of each row, so that pages can be added in any order.

    It detects changes, but is not cryptographic.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._rows = 0
        self._sums = np.zeros(2, np.uint64)

    def add(self, kind: Kind, rows: pa.Table, joined: Sequence[str] = ()) -> None:
        """Add rows of a kind that :func:`has_digest`, with the columns that were ``joined`` to them."""
        times = rows["time_ns"].to_numpy()
        if kind.has_state:
            # Hash 0 for a row without an exchange time, which has its time of receipt instead.
            times = np.where(times == rows["received_ns"].to_numpy(), 0, times)
        # Leave out the exchange's sequence numbers, which files often lack.
        names = [name for name in matching_of(kind).values if name != "sequence"]
        self.add_columns(times // TIME_STEP_NS, (rows[name] for name in (*names, *joined)))

    def __str__(self) -> str:
        total = struct.pack("<3Q", self._rows, *self._sums.tolist())
        return hashlib.sha256(self._name.encode() + total).hexdigest()[:32]

    def add_columns(self, times_ms: npt.NDArray[np.int64], columns: Iterable[pa.ChunkedArray]) -> None:
        """Add rows by their times and values."""
        if not len(times_ms):
            return
        hashes = _splitmix64(times_ms.astype(np.uint64))
        for column in columns:
            for words in _to_uint64_words(column.combine_chunks()):
                hashes = _splitmix64(hashes ^ words)
        self._rows += len(hashes)
        self._sums += np.array([hashes.sum(), _splitmix64(hashes).sum()])


def has_digest(kind: Kind) -> bool:
    """Return False for gaps and books, whose rows depend on the installation: its checkpoints, and its depth."""
    return kind is TICK or not (kind is GAP or any(pa.types.is_nested(one.type) for one in own_columns(kind)))


def records_digest(kind: Kind, rows: pa.Table) -> str:
    """Return the digest of a result, including every column that a join has added to its rows."""
    # Hash added columns only for trades. Those of quotes are estimated times, which depend on the installation.
    joined = sorted(set(rows.column_names) - set(kind.storage.columns.names)) if kind is TICK else []
    digest = Digest(",".join([kind.name, *joined]))
    digest.add(kind, rows, joined)
    return str(digest)


def bars_digest(bars: pa.Table, period_seconds: int) -> str:
    """Return the digest of bars' starts, prices and volumes."""
    digest = Digest(f"ohlc:{period_seconds}")
    digest.add_columns(bars["start"].cast(pa.int64()).to_numpy() // 1_000, (bars[name] for name in _BAR_VALUES))
    return str(digest)


def _to_uint64_words(column: pa.Array) -> list[_Words]:
    if pa.types.is_decimal(column.type):
        column = column.cast(STORED_NUMBER)
        halves = np.frombuffer(column.buffers()[1], np.uint64, 2 * len(column), 16 * column.offset).reshape(-1, 2)
        if column.null_count:
            halves = np.where(column.is_null().to_numpy(zero_copy_only=False)[:, None], _NULL, halves)
        return [halves[:, 0], halves[:, 1]]
    if pa.types.is_string(column.type):
        coded = pc.dictionary_encode(column)
        words = [
            int.from_bytes(hashlib.sha256(one.encode()).digest()[:8], "little") for one in coded.dictionary.tolist()
        ]
        column = pa.array(words, pa.uint64()).take(coded.indices)
    else:
        column = column.cast(pa.int64()).view(pa.uint64())
    return [column.fill_null(int(_NULL)).to_numpy()]


def _splitmix64(words: _Words) -> _Words:
    """Return the next output of SplitMix64 from each state."""
    words = words + np.uint64(0x9E3779B97F4A7C15)
    words ^= words >> np.uint64(30)
    words *= np.uint64(0xBF58476D1CE4E5B9)
    words ^= words >> np.uint64(27)
    words *= np.uint64(0x94D049BB133111EB)
    words ^= words >> np.uint64(31)
    return words
