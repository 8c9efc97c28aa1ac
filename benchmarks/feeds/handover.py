"""Does a stop, ``relay restart``, or a failure with a standby cost stored time or a live book?"""

from __future__ import annotations

import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import psutil

from benchmarks.feeds.real_mix import STREAMS
from benchmarks.feeds.recorder_path import RecorderPath
from benchmarks.platform_process import status_of
from benchmarks.processes import RELAY, wait_for
from benchmarks.report import Report
from relay.model.ranges import Range, subtract
from relay.supervisor.folder.data_folder import read_state
from relay_client import Book, BookUnavailable, Client, ClientSettings, Tick

__all__ = ["run"]

_RATE_A_MARKET = 10
_BEFORE_S = 10
_AFTER_S = 6
_CALM_S = 60
"""A book stores a checkpoint in this time."""
_PROVED_S = 20
"""The exchange plays on until quiet feeds have proved their time; an idle connection would take longer."""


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
    """Record the real mix on two ingestors, and compare the tables with what was sent across each event."""
    markets = 10 if quick else 200
    report = Report(
        "handover",
        str(__doc__),
        layout=f"relay up --ingestors 2 records {markets} markets of three kinds; a client follows trades and books",
        durability="as relay up sets it, with raw messages",
    )
    with RecorderPath(markets) as path:
        path.start(ingestors=2)
        request_port, subscribe_port = map(int, path.address.split(","))
        with Client(settings=ClientSettings(request_port=request_port, subscribe_port=subscribe_port)) as client:
            _measure(report, path, client)
    return report


def _measure(report: Report, path: RecorderPath, client: Client) -> None:
    # Time is proved only from a feed's first message on.
    path.trial(100 * len(path.exchange.symbols), 8, may_lag=True)
    watcher = _Watcher(client, [f"{symbol}.BINANCE" for symbol in path.exchange.symbols])
    event = partial(_event, report, path, client, watcher)
    with watcher.subscription:
        usual_bytes = _bytes_a_message(path)
        event("stop", partial(_end_an_ingestor, path, signal.SIGTERM), goal_s=0)
        event("restart", partial(_restart, path), goal_s=3)
        client.recordings.add("*.BINANCE", kinds=list(STREAMS), standby=True)
        _wait_for_standbys(path, client)
        standby_bytes = _bytes_a_message(path)
        event("kill", partial(_end_an_ingestor, path, signal.SIGKILL), goal_s=4)
        _wait_for_standbys(path, client)
        event("half_open", partial(_cut_connections, path), goal_s=4)
    report.ratio("stored_bytes_with_a_standby_to_those_without", standby_bytes / usual_bytes, goal_max=1.1)


def _event(
    report: Report,
    path: RecorderPath,
    client: Client,
    watcher: _Watcher,
    name: str,
    happen: Callable[[], None],
    *,
    goal_s: float,
) -> None:
    """Let something happen while the exchange plays, and report what that has cost."""
    wait_for(lambda: watcher.has_all_books, what="every book", within_s=600)
    before = path.ask("truth")["sent"]
    since_ns = time.time_ns()
    path.exchange.set_rate(_RATE_A_MARKET * len(path.exchange.symbols))
    time.sleep(_BEFORE_S)
    watcher.take()
    start_ns = time.time_ns()
    happen()
    took_s = (time.time_ns() - start_ns) / 1e9
    time.sleep(_AFTER_S)
    during = Range(start_ns, time.time_ns())
    time.sleep(_PROVED_S)
    path.exchange.set_rate(0)
    difference = path.difference(before, since_ns)
    wait_for(lambda: watcher.has_all_books, what="every book", within_s=600)
    unavailable_s, doubled = watcher.take()
    lost_s = {f"{kind}_lost_s": _lost_s(client, kind, during) for kind in STREAMS}
    report.add(name, took_s=took_s, tables=difference or "equal what was sent", doubled_trades=doubled, **lost_s)
    sys.stderr.write(f"{name}: {difference or 'equal'}, {lost_s}, {unavailable_s:.1f} s without a book\n")
    report.ratio(f"{name}_stored_seconds_lost", sum(lost_s.values()), goal_max=0)
    report.ratio(f"{name}_seconds_without_a_book", unavailable_s, goal_max=goal_s)


def _bytes_a_message(path: RecorderPath) -> float:
    before_bytes = _stored_bytes(path)
    sent = path.exchange.set_rate(_RATE_A_MARKET * len(path.exchange.symbols))
    time.sleep(_CALM_S)
    sent = path.exchange.set_rate(0) - sent
    time.sleep(_BEFORE_S)
    return (_stored_bytes(path) - before_bytes) / sent


def _wait_for_standbys(path: RecorderPath, client: Client) -> None:
    """A fetched snapshot has no time, and so is of no use, before its connection has had a message."""

    untraded = len(path.exchange.symbols) - len(client.inventory("*.BINANCE", kind="tick"))

    def has_all() -> bool:
        time.sleep(1)
        return sum(entry.feeds_without_standby for entry in client.recordings.list()) <= untraded

    path.exchange.set_rate(_RATE_A_MARKET * len(path.exchange.symbols))
    wait_for(has_all, what="the standbys", within_s=600)
    path.exchange.set_rate(0)
    time.sleep(_BEFORE_S)


def _end_an_ingestor(path: RecorderPath, how: signal.Signals) -> None:
    """The supervisor starts it again."""
    pid = _busiest(path).pid
    psutil.Process(pid).send_signal(how)

    def is_back() -> bool:
        time.sleep(0.5)
        return all(part["pid"] != pid and _status(part).get("ready") for part in _ingestors(path))

    wait_for(is_back, what="the ingestor to end and start again", within_s=600)


def _cut_connections(path: RecorderPath) -> None:
    own = [one for one in _busiest(path).net_connections() if one.raddr and one.raddr.port == path.socket_port]
    path.ask(f"cut/{','.join(str(one.laddr.port) for one in own if one.laddr)}")


def _restart(path: RecorderPath) -> None:
    subprocess.run([*RELAY, "restart", "--data", str(path.data_folder)], check=True, stdout=subprocess.DEVNULL)


def _busiest(path: RecorderPath) -> psutil.Process:
    """Return the ingestor that has published the most quotes since it started."""
    part = max(_ingestors(path), key=lambda one: _status(one)["counters"].get("live.quote.messages", 0))
    return psutil.Process(part["pid"])


def _ingestors(path: RecorderPath) -> list[dict[str, Any]]:
    parts = (read_state(path.data_folder) or {"parts": []})["parts"]
    return [part for part in parts if part["name"].startswith("ingestor")]


def _status(part: dict[str, Any]) -> dict[str, Any]:
    return status_of(str(urlsplit(part["ready_url"]).port))


def _stored_bytes(path: RecorderPath) -> int:
    return sum(file.file_size_in_bytes for kind in STREAMS for file in path.files_of(kind))


def _lost_s(client: Client, kind: str, during: Range) -> float:
    """Return the time that the tables do not prove, summed over the markets that have had a message."""
    stored = [one for one in client.inventory("*.BINANCE", kind=kind) if one.span.start_ns < during.start_ns]
    holes = [hole for series in stored for hole in subtract(during, series.covered)]
    return sum(hole.end_ns - hole.start_ns for hole in holes) / 1e9
