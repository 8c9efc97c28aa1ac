"""How long from the time at which the exchange was to send a tick until it is in the client's loop?"""

from __future__ import annotations

import time

from benchmarks.feeds.tick_paths import TickPath
from benchmarks.report import Report

__all__ = ["run"]

_TICKERS, _RATES = 4, (100, 1_000)
_GOALS = {"shm": {"p50": 1.0, "p99": 1.5}, "tcp": {"p50": 1.3, "p99": 2.0}}


def run(*, quick: bool) -> Report:
    """Compare each transport with a plain consumer behind libzmq's proxy, where both delivered the offered rate."""
    report = Report(
        "live_latency",
        str(__doc__),
        layout=f"relay up with {_TICKERS} tickers and a client that iterates; the baseline has the machine to itself",
        durability="the fast path waits for nothing; every tick goes to Kafka and Iceberg beside it",
    )
    seconds = 2 if quick else 15
    with TickPath(_TICKERS) as path:
        path.start_proxy()
        plain = _measure(report, path, "plain", seconds)
    with TickPath(_TICKERS) as path:
        path.start_platform()
        for kind, goal in _GOALS.items():
            ours = _measure(report, path, kind, seconds)
            for rate in sorted(ours.keys() & plain.keys()):
                for name in ("p50", "p99"):
                    ratio = ours[rate][f"{name}_us"] / plain[rate][f"{name}_us"]
                    report.ratio(f"{name}_{kind}_to_plain_at_{rate}", ratio, goal_max=goal[name])
    return report


def _measure(report: Report, path: TickPath, kind: str, seconds: int) -> dict[int, dict[str, int]]:
    delivered = {}
    with path.consumer(kind):
        for rate in _RATES:
            path.exchange.set_rate(rate)
            time.sleep(seconds / 5)
            before, began = path.received(), time.monotonic()
            time.sleep(seconds)
            after, elapsed = path.received(), time.monotonic() - began
            per_second = round((after["ticks"] - before["ticks"]) / elapsed)
            report.add(
                f"{kind}, {rate:,} a second", p50_us=after["p50_us"], p99_us=after["p99_us"], delivered=per_second
            )
            if per_second >= 0.98 * rate:
                delivered[rate] = after
    return delivered
