"""``relay up`` on an aged folder, told that it has 2 GB, and what is measured beside it. Part of ``aged``."""

from __future__ import annotations

import os
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from math import inf
from pathlib import Path
from unittest.mock import patch
from urllib.error import HTTPError
from urllib.parse import urlencode

from benchmarks.feeds.recorder_path import RecorderPath
from benchmarks.processes import RELAY, wait_for
from benchmarks.report import Report
from benchmarks.server.aged_folder import AgedFolder
from benchmarks.server.aged_markets import DAY_NS
from benchmarks.server.aged_night import Cost, peak_mib
from benchmarks.server.small_server import TABLES, SmallServer
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.tables.reader import open_tables
from relay.tables.verify.verdicts import RAW, VerifiedDay

__all__ = ["AgedPlatform", "recording"]

_RATE_A_MARKET = 20
_SETTINGS = {
    "RELAY_UP_MEMORY_MEBIBYTES": "2048",
    "RELAY_INGESTOR_PUBLIC_DATA": "[]",
    # The measurement starts the nights, and a compaction is to fall into them.
    "RELAY_JOB_MAINTENANCE_VERIFY_DAYS": "0",
    "RELAY_JOB_MAINTENANCE_EXPIRY_SECONDS": "120",
}
_SECOND_NS = 10**9
_KEPT_MIB_MAX = 30
_GIVEN_BACK_S = 20
_REQUEST_S = 120


class AgedPlatform:
    """A running platform.

    Attributes:
        start: of all its processes, until each table has got rows.
    """

    def __init__(self, folder: AgedFolder, path: RecorderPath) -> None:
        self._folder = folder
        self._path = path
        self.start = Cost(sum(path.cpu_seconds().values()), sum(path.memory_mib().values()))

    def record_since_first_day(self) -> None:
        """Make the books' recording as old as the folder, so that the manager knows all their holes."""
        since = format_ns(self._folder.old_days.start * DAY_NS)
        self._seconds_of("record", "add", "*/USDT.BINANCE", "--kind=book", f"--since={since}")

    def measure_nights(self, report: Report) -> None:
        """Verify each of the two new days, and sample the memory of all processes."""
        folder = self._folder
        for minutes, span in zip(folder.profile.minutes, folder.new_spans, strict=True):
            case = f"night of {folder.profile.name}, {minutes} minutes"
            server = SmallServer(self._path)
            with server.sampling():
                cost = folder.night(span.start_ns // DAY_NS, server.others)
            with closing(open_tables(folder.settings.tables())) as tables:
                days = [VerifiedDay.of_row(row) for row in tables.read_verdicts("*", within=span).to_pylist()]
            verdicts = Counter(str(one.verdict) for one in days)
            raw_s = (
                sum(result.checked_ns for one in days for result in one.results if result.witness == RAW) // _SECOND_NS
            )
            compactions = server.counter("maintenance.compactions.begun")
            report.add(case, **cost._asdict(), **verdicts, raw_s=raw_s, compactions_so_far=compactions)
            report.add(f"{case}: MiB", **server.highest().rounded())
            report.ratio(f"{case}: GiB of all", server.highest().total_gib(), goal_max=1.6)
            series = len(TABLES) * len(folder.profile.markets)
            report.ratio(f"{case}: share that agrees", verdicts["agrees"] / series, goal_min=1)

    def seconds_of_lists(self) -> dict[str, float]:
        """Return the shorter time of two runs of each command."""
        commands = ("record list", "data list", "status")
        return {one: min(self._seconds_of(*one.split()) for _ in range(2)) for one in commands}

    def measure_page(self, report: Report) -> None:
        """Add what each request takes in the web server and the reader together, and what they keep."""
        span = self._folder.new_spans[-1]
        # The first requests import modules, which stay.
        for route, query in self._requests(Range(span.start_ns, span.start_ns + 2 * _SECOND_NS)).values():
            self._status_of(route, query)
        pids = [self._path.processes[name].pid for name in ("web", "reader")]
        first_mib = _reset_peaks(pids)
        added = []
        for case, (route, query) in self._requests(span).items():
            before_mib = _reset_peaks(pids)
            began_s = time.monotonic()
            status = self._status_of(route, query)
            seconds = time.monotonic() - began_s
            added.append(sum(map(peak_mib, pids)) - before_mib)
            report.add(f"page: {case}", status=status, seconds=seconds, added_mib=added[-1])
        deadline_s = time.monotonic() + _GIVEN_BACK_S
        while _reset_peaks(pids) - first_mib > _KEPT_MIB_MAX and time.monotonic() < deadline_s:
            time.sleep(1)
        report.ratio("page: most MiB that a request adds", max(added), goal_max=150)
        report.ratio("page: MiB kept after all", _reset_peaks(pids) - first_mib, goal_max=_KEPT_MIB_MAX)

    def _requests(self, span: Range) -> dict[str, tuple[str, dict[str, str]]]:
        """Return the largest requests that the page makes of a range. Downloads are just below their limits."""
        ticker = {"ticker": self._folder.profile.tickers[0]}
        length_s = (span.end_ns - span.start_ns) // _SECOND_NS

        def first(seconds: int, **more: str) -> dict[str, str]:
            end_ns = span.start_ns + min(seconds, length_s) * _SECOND_NS
            return {**ticker, "start": format_ns(span.start_ns), "end": format_ns(end_ns), **more}

        return {
            "stored depth": ("book-samples", first(length_s, every=f"{length_s // 720 + 1}s", depth="100")),
            "mid prices": ("book-samples", first(length_s, every="60s", depth="1")),
            "a moment": ("moment", {**ticker, "at": format_ns(span.end_ns - _SECOND_NS)}),
            "candles": ("history", first(length_s, period="1s", fetch="false")),
            "spans": ("spans", first(length_s, kind="book")),
            "calendar": ("inventory", {"days": str(min(366, length_s))}),
            "trades as CSV": ("ticks", first(4_000, format="csv")),
            "quotes as Parquet": ("records", first(2_000, kind="quote", format="parquet")),
            "updates as CSV": ("book-updates", first(25, format="csv")),
            "updates as Parquet": ("book-updates", first(280, format="parquet")),
            "too many updates": ("book-updates", first(1_800, format="parquet")),
        }

    def _status_of(self, route: str, query: dict[str, str]) -> int:
        port = self._path.ports["web"]
        try:
            with urllib.request.urlopen(
                f"http://127.0.0.1:{port}/api/{route}?{urlencode(query)}", timeout=_REQUEST_S
            ) as got:
                got.read()
                return int(got.status)
        except HTTPError as error:
            return error.code

    def _seconds_of(self, *arguments: str) -> float:
        environment = {f"RELAY_CLIENT_{one.upper()}_PORT": self._path.ports[one] for one in ("request", "subscribe")}
        environment["RELAY_UP_DATA_FOLDER"] = str(self._folder.path)
        began_s = time.monotonic()
        ended = subprocess.run([*RELAY, *arguments], env=os.environ | environment, capture_output=True, check=False)
        # A report of missing time may end with 1.
        if ended.returncode and not ended.stdout:
            sys.stderr.write(f"relay {' '.join(arguments)} has failed: {ended.stderr.decode()}")
            return inf
        return time.monotonic() - began_s


@contextmanager
def recording(folder: AgedFolder, markets: int) -> Iterator[AgedPlatform]:
    """Restore a folder, and record the mixed exchange into it."""

    def has_stored() -> bool:
        time.sleep(0.5)
        counters = path.job_counters() or {}
        return all(counters.get(f"{table}.rows") for table in TABLES.values())

    folder.restore()
    # Trade ids below the stored ones would contradict them.
    with patch.dict(os.environ, MIXED_FIRST_NUMBER=str(10**13)), RecorderPath(markets) as path:
        path.data_folder = folder.path
        path.start(more=_SETTINGS)
        path.exchange.set_rate(_RATE_A_MARKET * markets)
        wait_for(has_stored, what="rows in each table", within_s=300)
        yield AgedPlatform(folder, path)


def _reset_peaks(pids: list[int]) -> float:
    """Return the MiB that some processes have resident, from which their peaks now count."""
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    return sum(map(peak_mib, pids))
