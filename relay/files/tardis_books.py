"""Reads Tardis's CSV files of order books, quotes, derivative tickers and liquidations into numbered messages."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from decimal import Decimal
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv

from relay.errors import SettingsError
from relay.files.containers import open_raw_table
from relay.files.content import FileContent
from relay.files.contracts import TARDIS_HEAD, check_tardis_market
from relay.files.source import DAMAGE
from relay.protocol.books.journal import BookJournal
from relay.protocol.books.levels import UNBOUNDED, Bounds, PriceLevels, is_within, narrowed, widened
from relay.protocol.books.validity import CROSSED
from relay.protocol.kinds.derivative.value import DERIVATIVE_NUMBERS
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import BOOK, DERIVATIVE, LIQUIDATION, QUOTE
from relay.protocol.scaled import plain_text, stored_number
from relay.protocol.tickers import ASSET_ALIASES, Ticker
from relay.protocol.times import TIME_NS_MAX, TIME_NS_MIN
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["TardisBooks", "tardis_layout"]

_LAYOUTS = {
    "incremental_book_L2": "is_snapshot,side,price,amount",
    "quotes": "ask_amount,ask_price,bid_price,bid_amount",
    "derivative_ticker": "funding_timestamp,funding_rate,open_interest,index_price,mark_price",
}
_LEVEL = re.compile(r"(asks|bids)\[[0-9]+\]\.(price|amount)")
_UPDATE_ROWS_MAX = 1_000_000
_CLOCK_STEP_MAX_US = 1_000_000
_SILENCE_MAX_NS = 10 * 10**9
"""The files do not mark disconnections. A delta proves a longer silence before it; a whole book or quote cannot."""
_WHOLE_BOOKS = ("deribit", "coinbase", "bitmex")
"""Their snapshots have every level."""
_CUT_LEVELS_MIN = 20
"""A file does not say whether its snapshot was cut short. No feed is cut to fewer levels than this."""
_WIDEN_NS = 10**9
"""A wider range is stored with a whole book, so at most this often."""


def _own_header(content: FileContent) -> list[str]:
    """Return the header of a file that is as Tardis wrote it; empty for any other."""
    names = re.split(rb"[\r\n]", content.head, maxsplit=1)[0].decode("utf-8-sig", "replace").strip().split(",")
    return names if names[:4] == TARDIS_HEAD and content.compression != "zip" else []


def _header(path: Path) -> list[str]:
    with suppress(SettingsError, *DAMAGE):
        return [name.lower() for name in _own_header(FileContent(path)) or open_raw_table(path).header or ()]
    return []


def _layout(path: Path) -> tuple[str, list[str]]:
    """Return a file's layout and its columns. It may have more, such as an index, and another order."""
    names = _header(path)
    levels = list(filter(_LEVEL.fullmatch, names))
    layouts = _LAYOUTS | ({"book_snapshot": ",".join(levels)} if levels and len(levels) % 4 == 0 else {})
    layouts |= {"liquidations": "side,price,amount"} if _is_of_liquidations(path) else {}
    for layout, own in layouts.items():
        columns = [*TARDIS_HEAD, *own.split(",")]
        # With a price of their own, the rows are trades to which the rest was joined.
        if set(columns) <= set(names) and "price" not in set(names) - set(columns):
            return layout, columns
    return "", []


def _cells(path: Path, names: list[str]) -> Iterator[pa.Table]:
    """Yield some columns of a file's rows, also of one that was saved again in another format."""
    types = dict.fromkeys(names, pa.string()) | dict.fromkeys(TARDIS_HEAD[2:], pa.int64())
    types |= {"is_snapshot": pa.bool_()} if "is_snapshot" in types else {}
    if _own_header(content := FileContent(path)) == names:
        # Books and quotes are the largest files, and pyarrow alone reads them fastest.
        options = csv.ConvertOptions(column_types=types, null_values=[])
        file = pa.input_stream(path, content.compression or None)
        with file, csv.open_csv(file, csv.ReadOptions(block_size=4 << 20), None, options) as batches:
            yield from map(pa.table, batches)
        return
    if _own_header(content) and len(content.head.strip().splitlines()) == 1:
        return
    source = open_raw_table(path)
    header = [name.lower() for name in source.header or ()]
    for columns in source.batches([*map(header.index, names), *[source.width] * source.has_faults]):
        if source.has_faults and len(faults := columns.pop().drop_null()):
            raise ValueError(f"a row{faults[0]}")
        rows = pa.table([pc.utf8_trim_whitespace(one.cast(pa.string())).fill_null("") for one in columns], names)
        rows = rows.set_column(0, names[0], pc.utf8_lower(rows[names[0]]))
        yield rows.filter(pc.not_equal(rows["symbol"], "")).cast(pa.schema(types))


def _is_of_liquidations(path: Path) -> bool:
    """They have the columns of trades, so the nearest name in the path that says either decides."""
    for level, name in enumerate(part.lower() for part in reversed(path.absolute().parts)):
        if name == "liquidations" or (level < 2 and "liquidation" in name):
            return True
        if "trades" in name:
            break
    return False


def _is_alike(symbol: str, ticker: Ticker) -> bool:
    """Return whether a symbol may be that of a ticker. Some, such as ``BTC-PERPETUAL``, name no quote asset."""
    symbol = symbol.upper()
    bases = [ticker.base, *(old for old, new in ASSET_ALIASES.items() if new == ticker.base)]
    rests = [symbol.replace(base, "", 1) for base in bases if base in symbol]
    if rests and (dollars := re.search("USD[TC]?", rests[0])):
        return dollars[0] in ticker.quote and ticker.quote in rests[0]
    return bool(rests) and (ticker.quote in rests[0] or symbol.startswith(tuple(bases)))


def tardis_layout(path: Path) -> str:
    """Return Tardis's name for a file that this module reads; empty for any other file."""
    return _layout(path)[0]


class TardisBooks:
    """Reads the files of one market, oldest first.

    Args:
        symbol: the market as the files spell it; needed if they hold others, or if it does not resemble the ticker.
        store: takes the data kind and each serialized message.
    """

    def __init__(self, ticker: Ticker, symbol: str, store: Callable[[str, bytes], None]) -> None:
        self._ticker, self._symbol, self._is_named, self._store = ticker, symbol, bool(symbol), store
        self._journal = BookJournal(str(ticker), store=lambda body: store(BOOK.name, body))
        self._number, self._quoted_ns, self._follows_delta = 0, 0, False
        self._venue = ""
        self._swept = UNBOUNDED
        self._swept_from = UNBOUNDED
        self._widened_ns = 0
        self.counts: Counter[str] = Counter()

    def read(self, path: Path) -> None:
        """Read a file. Nothing is known about the time between two files.

        Raises:
            SettingsError: it is damaged, or of another market.
        """
        (layout, names), received_ns, self._quoted_ns = _layout(path), 0, 0
        read = {
            "incremental_book_L2": self._increments,
            "book_snapshot": self._snapshots,
            "quotes": self._quotes,
            "derivative_ticker": self._states,
            "liquidations": self._liquidations,
        }[layout]
        if layout in ("derivative_ticker", "liquidations") and not self._ticker.settle:
            raise SettingsError(f"{path}: expected a contract such as BTC/USDT:USDT.BINANCE, got {self._ticker}")
        try:
            for rows in self._batches(path, names):
                if "book" not in layout and not received_ns:
                    self._number = max(self._number + 1, rows["timestamp"][0].as_py())
                for received_ns in read(rows):  # noqa: B007 - for the error
                    pass
        except (SettingsError, *DAMAGE) as error:
            where = f", after the local_timestamp {received_ns // 1000}" if received_ns else ""
            raise SettingsError(f"{path}{where}: {str(error)[:300]}; nothing was stored") from error
        self._journal.invalidate("the file ends", received_ns)

    def _batches(self, path: Path, names: list[str]) -> Iterator[pa.Table]:
        """Yield the market's rows. Those of one ``local_timestamp`` stay together."""
        waiting = None
        for batch in _cells(path, names):
            rows = self._own(batch)
            rows = rows if waiting is None else pa.concat_tables([waiting, rows])
            times = rows["local_timestamp"].to_numpy()
            if len(back := np.flatnonzero(np.diff(times) < -_CLOCK_STEP_MAX_US)):
                before, after = times[back[0] : back[0] + 2]
                raise ValueError(f"expected rows in the order of local_timestamp, found {after} after {before}")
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
        is_alike = _is_alike(self._symbol, self._ticker)
        if symbols and not self._is_named and (symbols != [self._symbol] or not is_alike):
            found = ", ".join(dict.fromkeys([self._symbol, *symbols[:5]]))
            raise ValueError(f"expected rows of {self._ticker}, found {found}; name the market with --symbol")
        rows = rows.filter(pc.equal(rows["symbol"], self._symbol))
        for venue in pc.unique(rows["exchange"]).to_pylist():
            check_tardis_market(venue, self._symbol, self._ticker)
            self._venue = venue
        for name in TARDIS_HEAD[2:]:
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
                is_crossed = journal.reason == CROSSED
                self.counts[
                    f"updates {'of a crossed book' if is_crossed else 'before the first snapshot'}, skipped"
                ] += 1
            else:
                journal.advance(time_ns, received_ns)
                levels.apply_json(changes, None, 0)
                journal.delta(levels, time_ns, received_ns, None)
                self._widen()
                self._count_faults(was_valid=True)
            self._follows_delta = not is_snapshot
            yield received_ns

    def _snapshots(self, rows: pa.Table) -> Iterator[int]:
        depths = range((rows.num_columns - len(TARDIS_HEAD)) // 4)
        sides = (
            _arrays(rows, [(f"{side}[{at}].price", f"{side}[{at}].amount") for at in depths])
            for side in ("bids", "asks")
        )
        for bids, asks, time_ns, received_ns in zip(*sides, *_times(rows), strict=True):
            self._replace(bids, asks, time_ns, received_ns, depth=len(depths))
            yield received_ns

    def _quotes(self, rows: pa.Table) -> Iterator[int]:
        sides = (_arrays(rows, [(f"{side}_price", f"{side}_amount")]) for side in ("bid", "ask"))
        quote = Quote(ticker=str(self._ticker))
        for bid, ask, quote.timestamp, quote.received_at in zip(*sides, *_times(rows), strict=True):
            (levels := PriceLevels(0, 0)).apply_json(bid, ask, 0)
            is_after_gap = self._quoted_ns > 0 and self._is_gap(quote.received_at - self._quoted_ns)
            quote.number = self._number = self._number + 1 + is_after_gap
            self._quoted_ns = quote.received_at
            quote.price_decimals, quote.amount_decimals = levels.decimals
            quote.bid_price, quote.bid_amount, quote.ask_price, quote.ask_amount = levels.best()
            self._store(QUOTE.name, quote.SerializeToString())
            yield quote.received_at

    def _states(self, rows: pa.Table) -> Iterator[int]:
        for row in rows.to_pylist():
            numbers = {name: _checked(row, name) for name in DERIVATIVE_NUMBERS if row[name]}
            if row["exchange"] in ("bybit", "hyperliquid") and row["open_interest"]:
                # They count both sides.
                numbers["open_interest"] = plain_text(stored_number(row["open_interest"]) / 2)
            # pandas writes a column with empty cells as floats.
            if not 0 <= (funding_ns := int(stored_number(row["funding_timestamp"] or "0")) * 1000) <= TIME_NS_MAX:
                raise ValueError(f"expected a funding_timestamp in microseconds, got {row['funding_timestamp'][:40]}")
            yield self._add(DERIVATIVE, row, funding_time=funding_ns or None, **numbers)

    def _liquidations(self, rows: pa.Table) -> Iterator[int]:
        for row in rows.to_pylist():
            if row["side"] not in ("buy", "sell"):
                raise ValueError(f"expected the side buy or sell, got {row['side'][:40]!r}")
            # Tardis reads Bybit's complete channel from 26 February 2025 on (tardis-node, mappers/index.ts).
            is_old_bybit = row["exchange"] == "bybit" and row["timestamp"] < 1_740_528_000 * 10**6
            is_sample = row["exchange"].startswith(("binance", "okex")) or is_old_bybit
            numbers = {name: _checked(row, name) for name in ("price", "amount")}
            yield self._add(LIQUIDATION, row, is_long=row["side"] == "sell", is_sample=is_sample, **numbers)

    def _add(self, kind: Kind, row: dict[str, Any], **own: object) -> int:
        self._number += 1
        times = {"timestamp": row["timestamp"] * 1000, "received_at": row["local_timestamp"] * 1000}
        message = kind.message(ticker=str(self._ticker), number=self._number, **times, **own)
        self._store(kind.name, message.SerializeToString())
        return int(times["received_at"])

    def _replace(self, bids: bytes, asks: bytes | None, time_ns: int, received_ns: int, *, depth: int = 0) -> None:
        (levels := PriceLevels(0, 0)).apply_json(bids, asks, 0)
        if self._journal.levels is not None and self._is_gap(received_ns - self._journal.received_ns):
            self._journal.invalidate("the file is silent", received_ns)
        was_valid = self._journal.levels is not None
        bounds, depth = (UNBOUNDED, depth) if depth else self._limits(levels)
        self._journal.snapshot(levels, time_ns, received_ns, None, bounds, depth=depth)
        self._swept = bounds
        self.counts["book snapshots"] += 1
        self._count_faults(was_valid=was_valid)

    def _limits(self, levels: PriceLevels) -> tuple[Bounds, int]:
        """Return the bounds and the depth of an incremental file's snapshot."""
        if self._venue.startswith(_WHOLE_BOOKS) or max(levels.counts) < _CUT_LEVELS_MIN:
            return UNBOUNDED, 0
        bids, asks = (max(count, _CUT_LEVELS_MIN) for count in levels.counts)
        if self._venue.startswith("binance"):
            # Its deltas cover all prices, but a level outside the snapshot is unknown until it changes.
            return (narrowed(levels, UNBOUNDED, bids)[0], narrowed(levels, UNBOUNDED, asks)[1]), 0
        # A feed cuts both sides at the same depth, so a shorter side is whole.
        return UNBOUNDED, max(bids, asks)

    def _widen(self) -> None:
        """Add the prices that the market has passed through to the known range, once it has turned back from them.

        A file has about one snapshot a day, and the price often leaves its range within minutes.
        """
        journal = self._journal
        levels = journal.levels
        if levels is None or journal.bounds == UNBOUNDED:
            return
        if journal.bounds != self._swept_from:
            # Also after a change of the prices' decimals.
            self._swept = journal.bounds
            self._swept_from = journal.bounds
        best = levels.best()
        self._swept = widened(best, self._swept)
        is_due = self._swept != journal.bounds and journal.time_ns - self._widened_ns >= _WIDEN_NS
        if is_due and is_within(best, self._swept):
            self._widened_ns = journal.time_ns
            journal.snapshot(levels, journal.time_ns, journal.received_ns, None, self._swept)

    def _count_faults(self, *, was_valid: bool) -> None:
        levels = self._journal.levels
        if levels is None:
            if was_valid:
                self.counts["books that stayed crossed for 5 s, unavailable until the next snapshot"] += 1
        elif self._journal.bounds != UNBOUNDED and not is_within(levels.best(), self._journal.bounds):
            self.counts["updates with a best price outside the known range, where the book is incomplete"] += 1

    def _is_gap(self, silence_ns: int) -> bool:
        if silence_ns > _SILENCE_MAX_NS:
            self.counts["silences of over 10 s, stored as gaps"] += 1
        return silence_ns > _SILENCE_MAX_NS


def _checked(row: dict[str, Any], name: str) -> str:
    if stored_number(row[name]) < 0 and name != "funding_rate":
        raise ValueError(f"expected a {name} of zero or more, got {row[name]}")
    return plain_text(Decimal(row[name]))


def _times(rows: pa.Table) -> list[list[int]]:
    return [(rows[name].to_numpy() * 1000).tolist() for name in TARDIS_HEAD[2:]]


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
