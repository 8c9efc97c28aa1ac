"""Files of books as Bybit publishes them, and hftbacktest's converter for them."""

from __future__ import annotations

import gzip
import subprocess
import sys
import zipfile
from datetime import UTC, datetime
from pathlib import Path

import numpy as np

__all__ = ["STEP_MS", "converted_by_hftbacktest", "write_books"]

_LEVELS_A_LINE = 48
"""That gives the 1.1 kB a line of a busy market's day."""
_DEPTH = 200
STEP_MS = 100
_BLOCK_LINES = 1_000
_MID = 400_000
_PEER = "hftbacktest==2.4.4"
_CONVERT = """
import sys, time
from hftbacktest.data.utils.bybithistmktdata import convert
warm, books, trades, rows = sys.argv[1:]
convert(warm, trades, buffer_size=int(rows))
began = time.perf_counter()
convert(books, trades, buffer_size=int(rows))
print(time.perf_counter() - began)
"""


def write_books(folder: Path, start_ms: int, lines: int) -> Path:
    """Write the file of the day that begins then: a snapshot, and a delta every 100 ms."""
    day = datetime.fromtimestamp(start_ms // 1_000, UTC).date()
    path = folder / f"{day}_BTCUSDT_ob200.data.zip"
    draw = np.random.default_rng(start_ms)
    prices = [[f'["{(_MID + sign * (at + 1)) / 10:.2f}","' for at in range(_DEPTH)] for sign in (-1, 1)]
    amounts = [f'{units / 1_000:.3f}"]' for units in draw.lognormal(5, 2, 20_000).astype(int) + 1] + ['0"]'] * 4_000
    with (
        zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive,
        archive.open(path.stem, "w", force_zip64=True) as text,
    ):
        whole = [",".join(price + amounts[at] for at, price in enumerate(side)) for side in prices]
        text.write(_line("snapshot", start_ms, 1, whole).encode())
        for first in range(1, lines, _BLOCK_LINES):
            shape = min(_BLOCK_LINES, lines - first), 2, _LEVELS_A_LINE // 2
            places = (draw.integers(1, 2 * _DEPTH // _LEVELS_A_LINE + 1, shape).cumsum(axis=2) - 1).tolist()
            sizes = draw.integers(0, len(amounts), shape).tolist()
            block = []
            for number, (own_places, own_sizes) in enumerate(zip(places, sizes, strict=True), first):
                sides = map(_side, prices, own_places, own_sizes, [amounts] * 2, strict=False)
                block.append(_line("delta", start_ms + number * STEP_MS, number + 1, list(sides)))
            text.write("".join(block).encode())
    return path


def _side(prices: list[str], places: list[int], sizes: list[int], amounts: list[str]) -> str:
    return ",".join([prices[place] + amounts[size] for place, size in zip(places, sizes, strict=True)])


def _line(kind: str, time_ms: int, update: int, sides: list[str]) -> str:
    data = f'"s":"BTCUSDT","b":[{sides[0]}],"a":[{sides[1]}],"u":{update},"seq":{9 * update}'
    return f'{{"topic":"orderbook.200.BTCUSDT","type":"{kind}","ts":{time_ms + 2},"data":{{{data}}},"cts":{time_ms}}}\n'


def converted_by_hftbacktest(books: Path, lines: int, *, warm_up: Path) -> float:
    """Return its seconds from the zip to events in memory, once a small file has had its functions compiled.

    It is no dependency of the product, and needs an older NumPy, so it gets an environment of its own.
    """
    folder = books.parent / "hftbacktest"
    uv = str(Path(sys.executable).with_name("uv"))
    python = str(folder / "bin" / "python")
    subprocess.run([uv, "venv", "-q", f"--python={sys.executable}", str(folder)], check=True)
    subprocess.run([uv, "pip", "install", "-q", f"--python={python}", _PEER], check=True)
    trades = folder / "trades.csv.gz"
    trades.write_bytes(gzip.compress(b"timestamp,symbol,side,size,price\n"))
    rows = _LEVELS_A_LINE * lines + 4 * _DEPTH
    command = [python, "-c", _CONVERT, str(warm_up), str(books), str(trades), str(rows)]
    return float(subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()[-1])
