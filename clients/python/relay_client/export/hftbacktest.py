"""Books and trades as the event arrays of hftbacktest 2, which ``hftbacktest.types`` defines."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from relay.tables.rows.decimal_columns import as_floats
from relay_client.export.events import Events

__all__ = ["write_arrays"]

_Array = npt.NDArray[np.void]
_EVENT = np.dtype(
    {
        "names": ["ev", "exch_ts", "local_ts", "px", "qty", "order_id", "ival", "fval"],
        "formats": ["<u8", "<i8", "<i8", "<f8", "<f8", "<u8", "<i8", "<f8"],
    }
)
_DEPTH, _TRADE, _CLEAR, _SNAPSHOT = range(1, 5)
_EXCHANGE = 1 << 31
_LOCAL = 1 << 30
_BUY = 1 << 29
_SELL = 1 << 28
_FILE_EVENTS = 1_000_000


def write_arrays(events: Events, folder: Path) -> None:
    """Write the events to numbered .npz files. Each appears twice: at its exchange time and at its local time."""
    # At equal times, a trade is ordered before the book update that it caused.
    streams = [
        _event_arrays(events, kind, clock_flag) for clock_flag in (_EXCHANGE, _LOCAL) for kind in ("tick", "book")
    ]
    for number, data in enumerate(_file_sized_chunks(_merge_by_time(streams))):
        np.savez_compressed(folder / f"{number:06}.npz", data=data)


def _event_arrays(events: Events, kind: str, clock_flag: int) -> Iterator[_Array]:
    for rows in events.read(kind):
        if kind == "tick":
            is_buy = rows["taker_buy"]
            codes = np.full(len(rows), _TRADE)
        else:
            is_buy = pc.equal(rows["side"], "bid")
            codes = np.select(
                [np.asarray(is_buy.is_null()), np.asarray(rows["is_snapshot"])], [_CLEAR, _SNAPSHOT], _DEPTH
            )
        data = np.zeros(len(rows), _EVENT)
        data["ev"] = clock_flag | codes | pc.if_else(is_buy, _BUY, _SELL).fill_null(0).to_numpy()
        data["exch_ts"] = rows["time_ns"].to_numpy()
        data["local_ts"] = rows["local_ns"].to_numpy()
        for field, name in (("px", "price"), ("qty", "amount")):
            data[field] = as_floats(pa.chunked_array([rows[name]])).fill_null(0).to_numpy()
        yield data


def _event_times(data: _Array) -> npt.NDArray[np.int64]:
    return np.where(data["ev"] & _EXCHANGE, data["exch_ts"], data["local_ts"])


def _merge_by_time(streams: list[Iterator[_Array]]) -> Iterator[_Array]:
    """Merge by time, and then by the order of the streams."""
    held = {stream: np.empty(0, _EVENT) for stream in streams}
    reached = dict.fromkeys(streams, 0)
    while reached:
        behind = min(reached, key=reached.__getitem__)
        more = next(behind, None)
        if more is None:
            del reached[behind]
        else:
            held[behind] = np.concatenate([held[behind], more])
            reached[behind] = int(_event_times(more)[-1])
        end_ns = min(reached.values(), default=2**63 - 1)
        due = []
        for stream, data in held.items():
            count = _event_times(data).searchsorted(end_ns)
            due.append(data[:count])
            held[stream] = data[count:]
        merged = np.concatenate(due)
        yield merged[np.argsort(_event_times(merged), kind="stable")]


def _file_sized_chunks(arrays: Iterable[_Array]) -> Iterator[_Array]:
    parts: list[_Array] = []
    for data in filter(len, arrays):
        parts.append(data)
        if sum(map(len, parts)) >= _FILE_EVENTS:
            yield np.concatenate(parts)
            parts = []
    if parts:
        yield np.concatenate(parts)
