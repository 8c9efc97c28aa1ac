"""How long a quote and a trade take from the ingestor's socket to a client's loop, while both are recorded."""

from __future__ import annotations

import time
from collections.abc import Mapping

from benchmarks.feeds.recorder_path import RecorderPath
from benchmarks.report import Latency, Report
from relay_client import Client, ClientSettings, Quote, Tick

__all__ = ["measure_latency"]

_MARKETS = 20
_RATE = 1_000


def measure_latency(report: Report, release: Mapping[str, str] | None, *, seconds: int) -> None:
    """Measure this checkout's platform, and a release's if one is given. The client is always this checkout's."""
    ours = _latencies(report, None, seconds)
    report.ratio("quote_p50_to_trade_p50", ours[Quote].p_us(50) / ours[Tick].p_us(50), goal_max=1.2)
    if release is None:
        return
    for kind, theirs in _latencies(report, release, seconds).items():
        for percentile in (50, 99):
            ratio = ours[kind].p_us(percentile) / theirs.p_us(percentile)
            report.ratio(f"{kind.__name__.lower()}_p{percentile}_to_release", ratio, goal_max=1.1)


def _latencies(report: Report, release: Mapping[str, str] | None, seconds: int) -> dict[type, Latency]:
    """Play the real mix to one subscription. Binance's spot quotes have no time, so both kinds count from receipt."""
    latencies: dict[type, Latency] = {Tick: Latency(), Quote: Latency()}
    with RecorderPath(_MARKETS) as path:
        path.start(release)
        path.trial(_RATE, seconds, may_lag=True)
        request_port, subscribe_port = map(int, path.address.split(","))
        settings = ClientSettings(request_port=request_port, subscribe_port=subscribe_port)
        topics = [f"{symbol}.BINANCE|{kind}" for symbol in path.exchange.symbols for kind in ("tick", "quote")]
        path.exchange.set_rate(_RATE)
        with Client(settings=settings) as client, client.subscribe(topics, timeout=120) as subscription:
            start_ns = time.time_ns() + 10**9
            for item in subscription:
                now_ns = time.time_ns()
                if now_ns > start_ns + seconds * 10**9:
                    break
                if isinstance(item, Tick | Quote) and item.received_ns > start_ns:
                    latencies[type(item)].record_ns(now_ns - item.received_ns)
    name = "release" if release else "current"
    report.add(f"{name}, a trade, from receipt to the client", **latencies[Tick].row())
    report.add(f"{name}, a quote, from receipt to the client", **latencies[Quote].row())
    return latencies
