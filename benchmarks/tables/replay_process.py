"""One replay in a process of its own: ``replay_process.py PORT PORT START_NS END_NS objects|batches TICKER...``.

It prints its rate and peak memory. It imports nothing of this folder, because it also runs on the last release.
"""

from __future__ import annotations

import json
import logging
import sys
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from relay_client import Client

__all__: list[str] = []


def _main(request_port: str, subscribe_port: str, start_ns: str, end_ns: str, way: str, *tickers: str) -> None:
    logging.disable(logging.WARNING)
    start, end = (datetime.fromtimestamp(int(one) / 1e9, UTC) for one in (start_ns, end_ns))
    with Client(request_port=int(request_port), subscribe_port=int(subscribe_port), transport="tcp") as client:
        client.completeness(tickers[0], start=start, end=end)
        began, count = time.perf_counter(), 0
        player: Any = client.replay(list(tickers), start=start, end=end)
        if way == "batches":
            count = sum(map(len, player.batches()))
        for tick in player:
            _ = tick.time_ns, tick.price, tick.amount
            count += 1
        rate = count / (time.perf_counter() - began)
    peak_mib = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) // 1024
    print(json.dumps({"ticks": count, "per_second": int(rate), "peak_mib": peak_mib}))


if __name__ == "__main__":
    _main(*sys.argv[1:])
