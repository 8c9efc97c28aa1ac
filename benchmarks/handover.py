"""Does an orderly stop of an ingestor, or ``relay restart``, cost stored time or a live book?"""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from benchmarks.platform_process import running_platform, status_of
from benchmarks.processes import RELAY, wait_for
from benchmarks.report import Report
from relay.protocol.times import format_ns
from relay.supervisor.data_folder import read_state
from relay_client import Book, BookUnavailable, Client, ClientSettings, Tick

__all__ = ["run"]

_EXCHANGES = ("BINANCE", "KRAKEN", "COINBASE", "OKX", "BYBIT")
_KINDS = ("tick", "book", "quote")
_STORED_S = 30
"""By then quiet books have their rows, and the sink has committed them."""


class _Watcher:
    """Follows the books and trades of some markets as a user would."""

    def __init__(self, client: Client, tickers: Sequence[str]) -> None:
        self._lost_s = dict.fromkeys(tickers, time.monotonic())
        self._longest_s = 0.0
        self._trades: Counter[tuple[str, str]] = Counter()
        self.subscription = client.subscribe([*tickers, *(f"{one}|depth:5:100" for one in tickers)], timeout=120)
        threading.Thread(target=self._follow, daemon=True).start()

    @property
    def has_all_books(self) -> bool:
        """Whether no book is unavailable."""
        return not self._lost_s

    def take(self) -> tuple[float, int]:
        """Return the longest time without a book, and how many trades came twice, since the last call."""
        found = self._longest_s, sum(count - 1 for count in self._trades.copy().values())
        self._longest_s = 0.0
        self._trades = Counter()
        return found

    def _follow(self) -> None:
        for item in self.subscription.items():
            if isinstance(item, Tick):
                self._trades[item.ticker, item.trade_id] += 1
            elif isinstance(item, BookUnavailable):
                self._lost_s.setdefault(item.ticker, time.monotonic())
            elif isinstance(item, Book) and item.ticker in self._lost_s:
                self._longest_s = max(self._longest_s, time.monotonic() - self._lost_s[item.ticker])
                del self._lost_s[item.ticker]


def run(*, quick: bool) -> Report:
    """Record up to 200 simulated markets on two ingestors, stop one, and restart everything."""
    report = Report(
        "handover",
        str(__doc__),
        layout="relay up --ingestors 2, with the simulated exchanges and the embedded log",
        durability="as relay up sets it",
    )
    settings = {"RELAY_UP_INGESTORS": "2", "RELAY_UP_EXCHANGES": ",".join(_EXCHANGES), "RELAY_UP_EVENT_LOG": "embedded"}
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary) / "data"
        with running_platform(folder, release={}, settings=settings) as ports:
            wait_for(lambda: status_of(ports["ingestor_status"]).get("ready"), what="the ingestor", within_s=300)
            own = ClientSettings(request_port=int(ports["request"]), subscribe_port=int(ports["subscribe"]))
            with Client(settings=own) as client:
                each = 1 if quick else 200 // len(_EXCHANGES)
                listed = (client.symbols(exchange=name, timeout=120) for name in _EXCHANGES)
                tickers = [one.ticker for found in listed for one in [m for m in found if m.status == "ACTIVE"][:each]]
                measure(report, client, folder, tickers)
    return report


def measure(report: Report, client: Client, folder: Path, tickers: Sequence[str]) -> None:
    """Add both events to the report, on a platform with two ingestors."""
    for ticker in tickers:
        client.recordings.add(ticker, kinds=_KINDS)
    watcher = _Watcher(client, tickers)
    events: tuple[tuple[str, Callable[[], None], float], ...] = (
        ("stop", partial(_stop_an_ingestor, folder), 0),
        ("restart", partial(_restart, folder), 3),
    )
    with watcher.subscription:
        for name, event, goal_s in events:
            wait_for(lambda: watcher.has_all_books, what="every book", within_s=1_800)
            time.sleep(_STORED_S)
            watcher.take()
            start_ns = time.time_ns()
            event()
            end_ns = time.time_ns()
            time.sleep(_STORED_S)
            wait_for(lambda: watcher.has_all_books, what="every book", within_s=600)
            unavailable_s, doubled = watcher.take()
            lost_s = _lost_s(client, tickers, start_ns, end_ns)
            report.add(name, markets=len(tickers), took_s=(end_ns - start_ns) / 1e9, doubled_trades=doubled, **lost_s)
            report.ratio(f"{name}_stored_seconds_lost", sum(lost_s.values()), goal_max=0)
            report.ratio(f"{name}_seconds_without_a_book", unavailable_s, goal_max=goal_s)


def _stop_an_ingestor(folder: Path) -> None:
    """Stop the one with more feeds. The supervisor starts it again."""
    busiest = max(_ingestors(folder), key=lambda part: _status(part).get("live_tickers", 0))
    os.kill(busiest["pid"], signal.SIGTERM)

    def is_back() -> bool:
        return all(part["pid"] != busiest["pid"] and _status(part).get("ready") for part in _ingestors(folder))

    wait_for(is_back, what="the ingestor to end and start again", within_s=3_600)


def _ingestors(folder: Path) -> list[dict[str, Any]]:
    return [part for part in (read_state(folder) or {"parts": []})["parts"] if part["name"].startswith("ingestor")]


def _status(part: dict[str, Any]) -> dict[str, Any]:
    return status_of(str(urlsplit(part["ready_url"]).port))


def _restart(folder: Path) -> None:
    subprocess.run([*RELAY, "restart", "--data", str(folder)], check=True, stdout=subprocess.DEVNULL)


def _lost_s(client: Client, tickers: Sequence[str], start_ns: int, end_ns: int) -> dict[str, float]:
    """Return by kind the time that reads call missing, summed over the markets."""
    reads = {"tick": client.ticks, "book": client.book_updates, "quote": client.quotes}
    start, end = format_ns(start_ns), format_ns(end_ns)
    lost_s = {}
    for kind in _KINDS:
        holes = [hole for ticker in tickers for hole in reads[kind](ticker, start=start, end=end).missing]  # type: ignore[operator]
        lost_s[f"{kind}_lost_s"] = sum(hole.end_ns - hole.start_ns for hole in holes) / 1e9
    return lost_s
