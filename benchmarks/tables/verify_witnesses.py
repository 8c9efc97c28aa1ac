"""Gives a real recording the witnesses that an installation would have: its raw messages, and a daily file."""

from __future__ import annotations

import asyncio
import gzip
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any, cast

from ingestors.captures.streams import RawStream
from ingestors.engine.values import Listing
from ingestors.exchanges.past.files.trades import NumberedTradeFiles
from ingestors.exchanges.past.port import PastTask
from relay.files.capture_lines import ANSWER, format_capture_line, parse_line
from relay.files.raw.blocks import file_name, packed
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.protocol.v1.market_pb2 import PastRows

_CHANNELS = {"tick": b"@trade", "quote": b"@bookTicker", "book": b"@depth"}
_STEPS = {"BTCUSDT": ("0.01", "0.00001"), "XRPETH": ("0.00000001", "1")}


@dataclass
class LocalArchive:
    """Reads a file of real trades with the reader of Binance's archive, in place of a download."""

    path: Path
    is_simulated: bool = False
    raw_folder: Path = Path()

    def serves(self, ticker: str) -> bool:
        """Return whether the file is this market's."""
        return self.path.name.startswith(_listing(ticker).native_symbol)

    def read(self, ticker: str, within: Range, take: Callable[[PastRows], None]) -> None:
        """Pass on the trades of a range."""

        async def emit(record: PastRows) -> None:
            take(record)

        task = PastTask(cast("Any", None), _listing(ticker), lambda ask: ask(), emit)
        asyncio.run(NumberedTradeFiles(task, [within]).read(self.path, within, [within]))

    def close(self) -> None:
        """Do nothing."""


def keep_as_raw(capture: Path, ticker: str, folder: Path) -> None:
    """Write the capture of a spot market of Binance as the raw messages of three feeds."""
    lines = list(filter(None, map(parse_line, gzip.decompress(capture.read_bytes()).splitlines())))
    times = lines[0].time_ns, lines[-1].time_ns
    blocks = []
    for kind, channel in _CHANNELS.items():
        source = {"exchange": "BINANCE", "segment": "", "kind": kind, "settings": {"stream": "trade"}}
        flags = {"is_sequenced": False, "is_cumulative": kind == "book", "is_simulated": False}
        stream = RawStream(
            f"BINANCE|{kind}|0", lines[0].url, source | flags, wall_ns=lambda: times[0], on_full=lambda: None
        )
        stream.add(_listing(ticker))
        answers = stream.opened(0, "") if kind == "book" else None
        connection = stream.opened(1, "/stream")
        for line in lines:
            if line.arrow == ANSWER and answers is not None:
                answers.put(format_capture_line(f"{line.url}#{ticker}", ANSWER, line.time_ns, line.text))
            elif not line.arrow and channel in line.text[:40]:
                connection.received([line.text], line.time_ns)
        if block := stream.take():
            blocks.append(packed(b"".join(block.markets), block.stream, 0, *times, has_markets=True))
            blocks.append(packed(b"".join(block.parts), block.stream, block.number, *times))
    folder.mkdir()
    (folder / file_name(times[0], "0", 0)).write_bytes(b"".join(blocks))


def _listing(ticker: str) -> Listing:
    market = parse_ticker(ticker)
    symbol = market.base + market.quote
    price, amount = map(Decimal, _STEPS[symbol])
    return Listing(market, symbol, price_increment=price, amount_increment=amount, socket_symbol=symbol)
