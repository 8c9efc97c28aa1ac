"""Binance and Bybit with archives, answering after 100 ms. Its arguments are ``FOLDER PORT``."""

from __future__ import annotations

import asyncio
import hashlib
import sys
import time
import zipfile
from datetime import UTC, datetime
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.csv
from aiohttp import web

__all__ = ["DAY_MS", "START_MS", "TRADES_A_DAY", "write_candles", "write_trades"]

START_MS, DAY_MS, TRADES_A_DAY = 1_672_531_200_000, 86_400_000, 1_000_000
"""The year 2023."""
_DELAY_S = 0.1
_MINUTE_MS = 60_000
_CONTRACT = {
    "symbol": "BTCUSDT",
    "status": "Trading",
    "contractType": "LinearPerpetual",
    "baseCoin": "BTC",
    "quoteCoin": "USDT",
    "settleCoin": "USDT",
    "priceFilter": {"tickSize": "0.1"},
    "lotSizeFilter": {"qtyStep": "0.001"},
}


def _candle(start_ms: int) -> list[object]:
    n = start_ms // _MINUTE_MS
    low, volume = 20_000 + n % 977, 1 + n % 89
    prices = (f"{low + step}.{n % 100:02}000000" for step in (1, 5, 0, 3))
    sums = (
        f"{volume * low}.{n % 9973:04}0000",
        100 + n % 700,
        f"{volume // 2}.00100000",
        f"{volume * low // 2}.00000000",
    )
    return [start_ms, *prices, f"{volume}.{n % 997:03}00000", start_ms + _MINUTE_MS - 1, *sums, "0"]


def write_candles(folder: Path, months: int) -> int:
    """Write the monthly files of one-minute candles; return where they end."""
    bounds = [int(datetime(2023 + n // 12, n % 12 + 1, 1, tzinfo=UTC).timestamp()) * 1_000 for n in range(months + 1)]
    for month in range(months):
        rows = (",".join(map(str, _candle(ms))) for ms in range(bounds[month], bounds[month + 1], _MINUTE_MS))
        _publish(folder / f"BTCUSDT-1m-2023-{month + 1:02}.zip", "\n".join(rows).encode())
    return bounds[-1]


def write_trades(folder: Path, days: int) -> list[Path]:
    """Write the daily files of trades."""
    draw, paths = np.random.default_rng(1), []
    for day in range(days):
        numbers = np.arange(day * TRADES_A_DAY, (day + 1) * TRADES_A_DAY)
        cents = 2_000_000 + draw.integers(-3, 4, TRADES_A_DAY).cumsum()
        lots = draw.lognormal(5, 2, TRADES_A_DAY).astype(np.int64) + 1_000
        decimals = [
            pa.array(units).cast(pa.decimal128(20, 0)).view(pa.decimal128(20, 8))
            for units in (cents * 10**6, lots * 10**3, cents * lots * 10)
        ]
        sides = pa.array(np.where(draw.random(TRADES_A_DAY) < 0.5, "True", "False"))
        columns = [
            numbers,
            *decimals,
            START_MS + numbers * DAY_MS // TRADES_A_DAY,
            sides,
            pa.repeat("True", len(sides)),
        ]
        text = pa.BufferOutputStream()
        options = pa.csv.WriteOptions(include_header=False, quoting_style="none")
        pa.csv.write_csv(pa.table(columns, names=list("abcdefg")), text, options)
        paths.append(folder / f"BTCUSDT-trades-2023-01-{day + 1:02}.zip")
        _publish(paths[-1], text.getvalue().to_pybytes())
    return paths


def _publish(path: Path, text: bytes) -> None:
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as file:
        file.writestr(path.with_suffix(".csv").name, text)
    Path(f"{path}.CHECKSUM").write_text(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}")


async def _answer(request: web.Request) -> web.StreamResponse:
    await asyncio.sleep(_DELAY_S)
    name, query = request.path.rpartition("/")[2], request.query
    start_ms, limit = max(START_MS, int(query.get("startTime", 0))), int(query.get("limit", 500))
    if name == "klines":
        end_ms = min(start_ms + limit * _MINUTE_MS, int(query.get("endTime", 2**62)) + 1)
        return web.json_response([_candle(ms) for ms in range(start_ms, end_ms, _MINUTE_MS)])
    if name == "aggTrades":
        number = -(-(start_ms - START_MS) * TRADES_A_DAY // DAY_MS)
        return web.json_response([{"f": number, "T": START_MS + number * DAY_MS // TRADES_A_DAY}])
    if name == "exchangeInfo":
        filters = [
            {"filterType": "PRICE_FILTER", "tickSize": "0.01"},
            {"filterType": "LOT_SIZE", "stepSize": "0.00001"},
        ]
        market = {"symbol": "BTCUSDT", "baseAsset": "BTC", "quoteAsset": "USDT", "status": "TRADING"}
        markets = [market | {"filters": filters, "isSpotTradingAllowed": True}]
        weight = {"rateLimitType": "REQUEST_WEIGHT", "interval": "MINUTE", "intervalNum": 1, "limit": 6_000}
        return web.json_response({"symbols": markets, "rateLimits": [weight]})
    if name == "instruments-info":
        is_listed = query["category"] == "linear" and "status" not in query
        return web.json_response({"retCode": 0, "result": {"list": [_CONTRACT] if is_listed else []}})
    if name == "time":
        now_ms = time.time_ns() // 10**6
        return web.json_response({"serverTime": now_ms, "retCode": 0, "time": now_ms})
    return web.FileResponse(Path(sys.argv[1], name))


if __name__ == "__main__":
    app = web.Application()
    app.add_routes([web.get("/{path:.*}", _answer)])
    web.run_app(app, host="127.0.0.1", port=int(sys.argv[2]), print=None, access_log=None)
