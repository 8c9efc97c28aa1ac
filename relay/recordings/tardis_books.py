"""Reads Tardis's CSV files of order books and quotes into numbered messages."""

from __future__ import annotations

import gzip
import re
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv

from relay.errors import SettingsError
from relay.protocol.books.journal import BookJournal
from relay.protocol.books.levels import PriceLevels
from relay.protocol.kinds.registry import BOOK, QUOTE
from relay.protocol.tickers import ASSET_ALIASES, Ticker
from relay.protocol.times import TIME_NS_MAX, TIME_NS_MIN
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["TardisBooks", "tardis_layout"]

_HEAD = ["exchange", "symbol", "timestamp", "local_timestamp"]
_LAYOUTS = {
    "is_snapshot,side,price,amount": "incremental_book_L2",
    "ask_amount,ask_price,bid_price,bid_amount": "quotes",
}
_LEVEL = re.compile(r"(asks|bids)\[[0-9]+\]\.(price|amount)")
_UPDATE_ROWS_MAX = 1_000_000


def _header(path: Path) -> list[str]:
    try:
        with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
            return file.readline(2**20).decode("utf-8-sig", "replace").strip().split(",")
    except (OSError, EOFError, zlib.error):
        return []


def tardis_layout(path: Path) -> str:
    """Return Tardis's name for a file of books or quotes; empty for any other file."""
    names = _header(path)
    if names[:4] != _HEAD:
        return ""
    is_snapshots = len(names) > 4 and len(names) % 4 == 0 and all(map(_LEVEL.fullmatch, names[4:]))
    return "book_snapshot" if is_snapshots else _LAYOUTS.get(",".join(names[4:]), "")


class TardisBooks:
    """Reads the files of one market, oldest first.

    Args:
        symbol: the market as the files spell it; needed if they hold others, or if it does not resemble the ticker.
        store: takes the data kind and each serialized message.
    """

    def __init__(self, ticker: Ticker, symbol: str, store: Callable[[str, bytes], None]) -> None:
        self._ticker, self._symbol, self._is_named, self._store = ticker, symbol, bool(symbol), store
        self._journal = BookJournal(str(ticker), store=lambda body: store(BOOK.name, body))
        self._quote_number, self._follows_delta = 0, False
        self.counts: Counter[str] = Counter()

    def read(self, path: Path) -> None:
        """Read a file. Nothing is known about the time between two files.

        Raises:
            SettingsError: it is damaged, or of another market.
        """
        layout, received_ns = tardis_layout(path), 0
        read = {"incremental_book_L2": self._increments, "book_snapshot": self._snapshots, "quotes": self._quotes}[
            layout
        ]
        try:
            for rows in self._batches(path):
                if layout == "quotes" and not received_ns:
                    self._quote_number = max(self._quote_number + 1, rows["timestamp"][0].as_py())
                for received_ns in read(rows):  # noqa: B007 - for the error
                    pass
        except (ValueError, OSError, pa.ArrowException) as error:
            where = f", after the local_timestamp {received_ns // 1000}" if received_ns else ""
            raise SettingsError(f"{path}{where}: {str(error)[:300]}; nothing was stored") from error
        self._journal.invalidate("the file ends", received_ns)

    def _batches(self, path: Path) -> Iterator[pa.Table]:
        """Yield the market's rows. Those of one ``local_timestamp`` stay together."""
        types = dict.fromkeys(_header(path), pa.string()) | dict.fromkeys(_HEAD[2:], pa.int64())
        options = csv.ConvertOptions(column_types=types | {"is_snapshot": pa.bool_()}, null_values=[])
        waiting = None
        with csv.open_csv(path, csv.ReadOptions(block_size=4 << 20), convert_options=options) as batches:
            for batch in batches:
                rows = self._own(pa.table(batch))
                rows = rows if waiting is None else pa.concat_tables([waiting, rows])
                times = rows["local_timestamp"].to_numpy()
                end = int(np.flatnonzero(np.diff(times, prepend=-1))[-1]) if len(times) else 0
                if len(waiting := rows.slice(end)) > _UPDATE_ROWS_MAX:
                    raise ValueError(f"expected at most {_UPDATE_ROWS_MAX} rows with one local_timestamp")
                if end:
                    yield rows.slice(0, end).combine_chunks()
        if waiting is not None and len(waiting):
            yield waiting.combine_chunks()

    def _own(self, rows: pa.Table) -> pa.Table:
        symbols = pc.unique(rows["symbol"]).to_pylist()
        self._symbol = self._symbol or next(iter(symbols), "")
        bases = [self._ticker.base, *(old for old, new in ASSET_ALIASES.items() if new == self._ticker.base)]
        is_alike = any(base.upper() in self._symbol.upper() for base in bases)
        if symbols and not self._is_named and (symbols != [self._symbol] or not is_alike):
            found = ", ".join(dict.fromkeys([self._symbol, *symbols[:5]]))
            raise ValueError(f"expected rows of {self._ticker}, found {found}; name the market with --symbol")
        rows = rows.filter(pc.equal(rows["symbol"], self._symbol))
        for name in _HEAD[2:]:
            times = rows[name].to_numpy()
            if len(wrong := times[(times < TIME_NS_MIN // 1000) | (times > TIME_NS_MAX // 1000)]):
                raise ValueError(f"expected a {name} in microseconds from 1985 to 2100, got {wrong[0]}")
        return rows

    def _increments(self, rows: pa.Table) -> Iterator[int]:
        times, received, is_whole = (rows[name].to_numpy() for name in ("timestamp", "local_timestamp", "is_snapshot"))
        cuts = [0, *(np.flatnonzero((np.diff(received) != 0) | np.diff(is_whole)) + 1).tolist(), len(rows)]
        texts = pc.binary_join_element_wise(',["', rows["side"], '","', rows["price"], '","', rows["amount"], '"]', "")
        _, offsets, data = texts.chunk(0).buffers()
        places, text, journal = np.frombuffer(offsets, np.int32)[cuts].tolist(), data.to_pybytes(), self._journal
        heads = np.maximum.reduceat(times, cuts[:-1]) * 1000, received[cuts[:-1]] * 1000, is_whole[cuts[:-1]]
        for (start, end), time_ns, received_ns, is_snapshot in zip(
            pairwise(places), *(one.tolist() for one in heads), strict=True
        ):
            changes = b"[%b]" % text[start + 1 : end]
            if is_snapshot:
                if self._follows_delta:
                    # The files do not mark disconnections, and a snapshot usually follows one.
                    journal.invalidate("a new snapshot follows in the file", received_ns)
                self._replace(changes, None, time_ns, received_ns)
            elif (levels := journal.levels) is None:
                self.counts["updates before the first snapshot, skipped"] += 1
            else:
                journal.advance(time_ns)
                levels.apply_json(changes, None, 0)
                journal.delta(levels, time_ns, received_ns, None)
            self._follows_delta = not is_snapshot
            yield received_ns

    def _snapshots(self, rows: pa.Table) -> Iterator[int]:
        depths = range((rows.num_columns - len(_HEAD)) // 4)
        sides = (
            _arrays(rows, [(f"{side}[{at}].price", f"{side}[{at}].amount") for at in depths])
            for side in ("bids", "asks")
        )
        for bids, asks, time_ns, received_ns in zip(*sides, *_times(rows), strict=True):
            self._replace(bids, asks, time_ns, received_ns)
            yield received_ns

    def _quotes(self, rows: pa.Table) -> Iterator[int]:
        sides = (_arrays(rows, [(f"{side}_price", f"{side}_amount")]) for side in ("bid", "ask"))
        quote = Quote(ticker=str(self._ticker))
        for bid, ask, quote.timestamp, quote.received_at in zip(*sides, *_times(rows), strict=True):
            (levels := PriceLevels(0, 0)).apply_json(bid, ask, 0)
            quote.number = self._quote_number = self._quote_number + 1
            quote.price_decimals, quote.amount_decimals = levels.decimals
            quote.bid_price, quote.bid_amount, quote.ask_price, quote.ask_amount = levels.best()
            self._store(QUOTE.name, quote.SerializeToString())
            yield quote.received_at

    def _replace(self, bids: bytes, asks: bytes | None, time_ns: int, received_ns: int) -> None:
        (levels := PriceLevels(0, 0)).apply_json(bids, asks, 0)
        self._journal.snapshot(levels, time_ns, received_ns, None)
        self.counts["book snapshots"] += 1


def _times(rows: pa.Table) -> list[list[int]]:
    return [(rows[name].to_numpy() * 1000).tolist() for name in _HEAD[2:]]


def _arrays(rows: pa.Table, columns: list[tuple[str, str]]) -> Any:
    """Return each row's levels as a JSON array. An empty price is no level."""
    levels = [
        pc.if_else(
            pc.equal(rows[price], ""),
            "",
            pc.binary_join_element_wise(',["', rows[price], '","', rows[amount], '"]', ""),
        )
        for price, amount in columns
    ]
    joined = pc.utf8_slice_codeunits(pc.binary_join_element_wise(*levels, ""), 1)
    return pc.binary_join_element_wise("[", joined, "]", "").cast(pa.binary()).to_pylist()
