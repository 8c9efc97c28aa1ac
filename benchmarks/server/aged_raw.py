"""The raw messages of an invented market, as an ingestor keeps them. Part of ``aged``."""

from __future__ import annotations

import json
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from benchmarks.server.aged_markets import SLICE_NS, Market, Profile
from ingestors.captures.streams import RawStream
from ingestors.engine.values import Listing
from relay.files.capture_lines import ANSWER, format_capture_line
from relay.files.raw.blocks import file_name, packed
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker

__all__ = ["write_raw"]

_SYMBOL = "C0000USDT"


def write_raw(folder: Path, profile: Profile, span: Range, kept: dict[str, Range]) -> None:
    """Write the first market's messages, for each kind in a part of a new day's ``span``."""
    folder.mkdir()
    market = Market(profile.tickers[0], profile.markets[0], span.start_ns, has_holes=True)
    streams = {kind: _Stream(profile.tickers[0], kind, own.start_ns) for kind, own in kept.items()}
    for place, start_ns in enumerate(range(span.start_ns, span.end_ns, SLICE_NS)):
        rows = market.rows(start_ns)
        blocks: list[bytes] = []
        for kind, own in kept.items():
            if own.start_ns <= start_ns < own.end_ns:
                if kind == "book" and rows["books"]["kind"][0].as_py() == "SNAPSHOT":
                    streams[kind].answer(rows["books"][:1])
                blocks += streams[kind].blocks(_MESSAGES[kind](rows[KINDS[kind].storage.table]))
        if blocks:
            (folder / file_name(start_ns, "a", place)).write_bytes(b"".join(blocks))


class _Stream:
    def __init__(self, ticker: str, kind: str, now_ns: int) -> None:
        self._now_ns = now_ns
        self._blocks: list[bytes] = []
        source = {"exchange": "BINANCE", "segment": "", "kind": kind, "settings": {}, "is_cumulative": kind == "book"}
        source |= {"is_sequenced": False, "is_simulated": False}
        name = f"BINANCE|{kind}|0"
        self._stream = RawStream(name, "wss://localhost", source, wall_ns=lambda: self._now_ns, on_full=self._flush)
        self._stream.add(
            Listing(parse_ticker(ticker), _SYMBOL, price_increment=Decimal("0.01"), amount_increment=Decimal("0.001"))
        )
        self._connection = self._stream.opened(1, "/stream")

    def answer(self, snapshot: pa.Table) -> None:
        fields = {side + "s": json.loads(_levels(snapshot, side)[0].as_py()) for side in ("bid", "ask")}
        text = json.dumps({"lastUpdateId": snapshot["sequence"][0].as_py(), "symbol": _SYMBOL, **fields})
        url = f"https://localhost/api/v3/depth?symbol={_SYMBOL}&limit=5000"
        self._connection.put(format_capture_line(url, ANSWER, snapshot["received_ns"][0].as_py(), text.encode()))

    def blocks(self, messages: pa.Table) -> list[bytes]:
        self._blocks = []
        for received_ns, text in zip(*messages.to_pydict().values(), strict=True):
            self._now_ns = received_ns
            self._connection.received([text.encode()], received_ns)
        self._flush()
        return self._blocks

    def _flush(self) -> None:
        if (block := self._stream.take()) is not None:
            head = block.stream, block.number, block.first_ns, block.last_ns
            self._blocks.append(packed(b"".join(block.markets), *head, has_markets=True))
            self._blocks.append(packed(b"".join(block.parts), *head))


def _trades(rows: pa.Table) -> pa.Table:
    times = pc.divide(rows["time_ns"], 10**6)
    fields = {"e": '"trade"', "E": times, "t": rows["trade_number"], "T": times, "m": pc.invert(rows["taker_buy"])}
    return _messages(rows, "trade", fields | {"p": _quoted(rows["price"]), "q": _quoted(rows["amount"])})


def _quotes(rows: pa.Table) -> pa.Table:
    names = {"b": "bid_price", "B": "bid_amount", "a": "ask_price", "A": "ask_amount"}
    return _messages(rows, "bookTicker", {"u": rows["sequence"], **{key: _quoted(rows[names[key]]) for key in names}})


def _updates(rows: pa.Table) -> pa.Table:
    deltas = rows.filter(pc.field("kind") == "DELTA")
    fields = {"e": '"depthUpdate"', "E": pc.divide(deltas["time_ns"], 10**6), "u": deltas["sequence"]}
    fields["U"] = pc.add(rows["sequence"][: len(deltas)], 1)
    return _messages(deltas, "depth@100ms", fields | {"b": _levels(deltas, "bid"), "a": _levels(deltas, "ask")})


def _levels(rows: pa.Table, side: str) -> pa.Array:
    prices = rows[f"{side}_prices"].combine_chunks()
    amounts = rows[f"{side}_amounts"].combine_chunks()
    levels = _joined('["', _scaled(prices.flatten(), 2), '","', _scaled(amounts.flatten(), 3), '"]')
    return _joined("[", pc.binary_join(pa.ListArray.from_arrays(prices.offsets, levels), ","), "]")


def _messages(rows: pa.Table, stream: str, fields: dict[str, object]) -> pa.Table:
    head = f'{{"stream":"{_SYMBOL.lower()}@{stream}","data":{{"s":"{_SYMBOL}"'
    parts = (part for key, values in fields.items() for part in (f',"{key}":', values))
    return pa.table({"received_ns": rows["received_ns"], "text": _joined(head, *parts, "}}")})


def _scaled(units: pa.Array, decimals: int) -> pa.Array:
    return units.view(pa.decimal64(18, decimals))


def _quoted(numbers: pa.ChunkedArray) -> pa.ChunkedArray:
    return _joined('"', numbers.cast(pa.decimal128(20, 8)), '"')


def _joined(*parts: object) -> pa.Array:
    return pc.binary_join_element_wise(*(pc.cast(part, pa.string()) for part in parts), "")


_MESSAGES = {"tick": _trades, "quote": _quotes, "book": _updates}
