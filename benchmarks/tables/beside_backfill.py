"""How much longer does a small request take while a recording fetches a month of trades from the same exchange?"""

from __future__ import annotations

import itertools
import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

from benchmarks.processes import wait_for
from benchmarks.report import Report
from relay_client import Client
from tests.support.platform import Platform

__all__ = ["run"]

_MARKETS = {"OKX": "USDT", "BINANCE": "USDT", "COINBASE": "USD", "KRAKEN": "USD"}
_ASSETS = ("ETH", "BTC")
_HOURS = range(2, 11)
"""How many hours ago the requests begin. Kraken serves candles of a minute for only twelve hours."""
_PAUSE_S = 1.3
_PACE_S = 10


def run(*, quick: bool) -> Report:
    """Request hours of minute bars that are not stored, first alone and then beside a back-fill."""
    report = Report(
        "beside_backfill",
        "How much longer does an hour of bars take beside a back-fill of 30 days of trades from the same exchange?",
        layout="the whole platform by relay up, with simulated exchanges that have their published limits",
        durability="the bars are committed, and read back by the SDK",
    )
    exchanges = list(_MARKETS)[:1] if quick else list(_MARKETS)
    with (
        tempfile.TemporaryDirectory() as folder,
        mock.patch.dict(os.environ, RELAY_UP_EXCHANGES=",".join(exchanges)),
        closing(Platform(Path(folder) / "platform", is_demo=True)) as platform,
        platform.client() as client,
    ):
        for exchange in exchanges:
            _measure(report, platform, client, exchange, count=3 if quick else 8)
    return report


def _measure(report: Report, platform: Platform, client: Client, exchange: str, *, count: int) -> None:
    ticker = f"BTC/{_MARKETS[exchange]}.{exchange}"
    timings = _timed_requests(client, exchange)
    # The first request for each market also finds its listing.
    alone = list(itertools.islice(timings, len(_ASSETS), len(_ASSETS) + count))
    client.recordings.add(ticker, since=datetime.now(UTC) - timedelta(days=30))
    wait_for(lambda: any(one.seconds_left for one in client.fetches.list()), what="the back-fill", within_s=300)
    # The rate budget allows a burst at first.
    time.sleep(_PACE_S)
    page_s = _PACE_S / _count_trade_pages(platform, _PACE_S)
    beside = list(itertools.islice(timings, count))
    [backfill] = [one for one in client.fetches.cancel(ticker) if one.purpose == "backfill"]
    pages_after = _count_trade_pages(platform, _PACE_S)
    client.recordings.remove(ticker)
    report.add(
        exchange,
        alone_s=statistics.median(alone),
        beside_s=statistics.median(beside),
        alone_max_s=max(alone),
        beside_max_s=max(beside),
        page_s=page_s,
        backfill_done=backfill.progress,
        pages_after_cancel=pages_after,
    )
    allowed_s = 2 * statistics.median(alone) + page_s
    report.ratio(f"{exchange} to twice alone and a page", statistics.median(beside) / allowed_s, goal_max=1)


def _timed_requests(client: Client, exchange: str) -> Iterator[float]:
    now = datetime.now(UTC).replace(second=0, microsecond=0)
    for hours, asset in itertools.product(_HOURS, _ASSETS):
        start = now - timedelta(hours=hours)
        time.sleep(_PAUSE_S)
        began = time.perf_counter()
        client.history(f"{asset}/{_MARKETS[exchange]}.{exchange}", start=start, end=start + timedelta(hours=1))
        yield time.perf_counter() - began


def _count_trade_pages(platform: Platform, seconds: float) -> int:
    platform.simulation("/control/requests", method="DELETE")
    time.sleep(seconds)
    paths = platform.simulation("/control/requests")["paths"]
    return sum(seen["count"] for path, seen in paths.items() if path.lower().endswith("trades"))
