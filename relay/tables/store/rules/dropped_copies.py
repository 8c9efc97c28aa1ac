"""Keeps the last copies that a micro-batch has dropped, so that the next one can count them (decision 0020).

Rows without an id are matched one for one. If a micro-batch ends between two alike rows, the second would otherwise be
matched with the same stored row as the first. A table property holds the copies, so they outlast a restart.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import DISORDER_NS, TIME_STEP_NS
from relay.model.kinds.registry import TICK
from relay.model.kinds.tick.matching import time_steps_ns
from relay.tables.read.matching import is_of_second_source, lacks_id
from relay.tables.store.pending import DROPPED_COPIES_PREFIX
from relay.tables.store.rules.alike_rows import DISORDER_ROWS
from relay.tables.store.rules.overlapping_runs import indices_by_ticker
from relay.tables.store.table_version import TableVersion

__all__ = ["DroppedCopies"]

_KEPT_MS = 24 * 3_600 * 1_000
"""How long the copies of an attempt are kept if it delivers nothing more. Its next row may wait in a spill."""


class _Copies(NamedTuple):
    """One ticker's copies.

    Attributes:
        step_ns: the precision with which their times were compared.
        since_ms: for each of them, the time of the table's last commit when it was dropped.
    """

    rows: pa.Table
    step_ns: int
    since_ms: Any

    @classmethod
    def decoded(cls, text: str, schema: pa.Schema) -> _Copies:
        stated = json.loads(zlib.decompress(base64.b64decode(text)))
        columns = stated["columns"]
        nulls = [None] * len(columns["time_ns"])
        arrays = [pa.array(columns.get(one.name, nulls), pa.string()).cast(one.type) for one in schema]
        return cls(pa.Table.from_arrays(arrays, schema=schema), stated["step_ns"], np.array(stated["since_ms"]))

    def encoded(self) -> str:
        names = [name for name in self.rows.column_names if self.rows[name].null_count < len(self.rows)]
        columns = {name: self.rows[name].cast(pa.string()).to_pylist() for name in names}
        stated = {"step_ns": self.step_ns, "since_ms": self.since_ms.tolist(), "columns": columns}
        return base64.b64encode(zlib.compress(json.dumps(stated).encode())).decode()

    def filter(self, mask: Any) -> _Copies:
        return _Copies(self.rows.filter(mask), self.step_ns, self.since_ms[mask])

    def joined(self, new: _Copies) -> _Copies:
        rows = pa.concat_tables([self.rows, new.rows])
        return _Copies(rows, max(self.step_ns, new.step_ns), np.append(self.since_ms, new.since_ms))

    def shares_step(self, times_ns: Any) -> Any:
        """Return which copies may be alike to rows of some times."""
        return np.isin(self.rows["time_ns"].to_numpy() // self.step_ns, times_ns // self.step_ns)


class DroppedCopies:
    """A micro-batch together with the earlier copies that its rows may be alike to.

    Attributes:
        rows: those copies, and then the micro-batch's rows.
        is_earlier: which rows are those copies. They are only counted, and must not be stored.
    """

    def __init__(self, rows: pa.Table, kind: Kind, table: TableVersion) -> None:
        self._kind = kind
        self._now_ms = table.metadata.last_updated_ms
        self._batch = rows
        self._known: dict[str, _Copies] = {}
        texts = {
            key.removeprefix(DROPPED_COPIES_PREFIX): text
            for key, text in table.metadata.properties.items()
            if key.startswith(DROPPED_COPIES_PREFIX)
        }
        self._places = indices_by_ticker(rows) if texts else {}
        earlier = []
        for ticker in sorted(texts.keys() & self._places.keys()):
            known = _Copies.decoded(texts[ticker], rows.schema)
            is_needed = known.shares_step(rows["time_ns"].take(self._places[ticker]).to_numpy())
            earlier.append(known.rows.filter(is_needed))
            self._known[ticker] = known.filter(is_needed | (self._now_ms - known.since_ms <= _KEPT_MS))
        self.rows = pa.concat_tables([*earlier, rows]) if any(earlier) else rows
        self.is_earlier = np.arange(len(self.rows)) < len(self.rows) - len(rows)

    def changes(self, is_copy: Any, stored: Mapping[str, pa.Table]) -> dict[str, str | None]:
        """Return the new property, or None, of each ticker that had one or has copies which were not found by an id.

        Args:
            is_copy: which of :attr:`rows` are dropped.
            stored: the stored rows near them, for each ticker that has some of a file or a fetch.
        """
        dropped = self._batch.filter(is_copy[~self.is_earlier]) if is_copy.any() else self._batch[:0]
        own_places = indices_by_ticker(dropped)
        if own_places and not self._places:
            self._places = indices_by_ticker(self._batch)
        changes = {}
        for ticker in own_places.keys() | self._known.keys():
            own = dropped.take(own_places[ticker]) if ticker in own_places else dropped[:0]
            copies = self._counted(own, stored.get(ticker))
            if ticker in self._known:
                changes[ticker] = self._last(ticker, self._known[ticker].joined(copies))
            elif len(copies.rows):
                changes[ticker] = self._last(ticker, copies)
        return changes

    def _counted(self, dropped: pa.Table, near: pa.Table | None) -> _Copies:
        """Return those of a ticker's copies that were found by their time and values."""
        is_counted = lacks_id(self._kind, dropped)
        step_ns = TIME_STEP_NS
        if self._kind is TICK and near is not None:
            of_files = near.filter(is_of_second_source(near))
            is_counted = is_counted | lacks_id(TICK, of_files).any()
            step_ns = int(time_steps_ns(of_files).max())
        return _Copies(dropped, step_ns, np.full(len(dropped), self._now_ms)).filter(is_counted)

    def _last(self, ticker: str, copies: _Copies) -> str | None:
        """Return the property for the copies whose time their attempt has not passed yet."""
        if not len(copies.rows):
            return None
        names = [self._kind.storage.number, "time_ns"]
        both = pa.concat_tables([copies.rows.select(names), self._batch.select(names).take(self._places[ticker])])
        numbers, times_ns = (both[name].to_numpy() for name in names)
        order = np.argsort(numbers, kind="stable")
        lasts = order[np.append(np.diff(numbers[order]) > DISORDER_ROWS, True)]
        own = slice(len(copies.rows))
        reached_ns = times_ns[lasts][numbers[lasts].searchsorted(numbers[own])]
        is_open = times_ns[own] // copies.step_ns >= (reached_ns - DISORDER_NS) // copies.step_ns
        return copies.filter(is_open).encoded() if is_open.any() else None
