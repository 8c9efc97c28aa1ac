"""Does a market with 20 trades a second stay quick to read, and small on disk, after a day and a month of commits?

The last 80 minutes of the day are real commits every 5 s, with real maintenance on a simulated clock. That covers an
hour's compaction and every file that it leaves behind. Earlier hours and days are written as compaction leaves them.
"""

from __future__ import annotations

import statistics
import tempfile
import threading
import time
from collections import Counter
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pyarrow as pa

from benchmarks.report import Report
from benchmarks.trades import DAY_NS, START_NS, announced, invented
from relay.observability import Counters
from relay.tables.catalog import open_catalog
from relay.tables.iceberg.files import plain_path
from relay.tables.offsets import SourceOffsets
from relay.tables.schema import NAMESPACE, TICKS_TABLE
from relay.tables.store.bulk import BulkWriter
from relay.tables.writer import open_writable_tables
from relay_client import Client
from spark_jobs.maintenance_service import WorkSchedule
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceRunner

__all__ = ["run"]

_TICKER, _RATE, _SECOND_NS = "BTC/USDT.BINANCE", 20, 10**9
_COMMIT_NS, _MINUTE_NS, _HOUR_NS = (seconds * _SECOND_NS for seconds in (5, 60, 3_600))
_READS = 21


def run(*, quick: bool) -> Report:
    """Measure each part on tables of its own."""
    report = Report(
        "collector",
        str(__doc__).splitlines()[0],
        layout="the archive's writer, maintenance and the SDK in one process; a gateway names the tables",
        durability="every file is synced before its commit",
    )
    _months_of_commits(report, quick=quick)
    return report


class _Market:
    """Commits a ticker's trades as the archive does, and runs maintenance when it is due."""

    def __init__(self, folder: Path) -> None:
        self.settings = JobSettings(
            catalog_uri=f"sqlite:///{folder}/catalog.db",
            warehouse=f"file://{folder}/warehouse",
            maintenance_tables=(TICKS_TABLE,),
        )
        self.now_ns = START_NS
        self._tables, self._schedule = open_writable_tables(self.settings.tables()), WorkSchedule(self.settings)
        self._maintenance = MaintenanceRunner(
            self.settings, Counters(), now=lambda: datetime.fromtimestamp(self.now_ns // _SECOND_NS, UTC)
        )

    def commit(self, span_ns: int = _COMMIT_NS) -> None:
        rows = _trades(self.now_ns, span_ns)
        self._tables.append_ticks(rows, reached=SourceOffsets("ticks", "bench", "bench"), batch_id=0)
        self.now_ns += span_ns
        is_due = not self.now_ns % (self.settings.maintenance_expiry_seconds * _SECOND_NS)
        if is_due and not self._maintenance.run(self._schedule.due(self.now_ns / 1e9), stopping=threading.Event()):
            raise RuntimeError("maintenance failed")

    def add_earlier_days(self, days: int) -> None:
        """Add them with a tenth of their trades, in the two files that a whole day is compacted into."""
        writer = BulkWriter(self.settings.tables())
        for start_ns in range(START_NS - days * DAY_NS, START_NS, DAY_NS // 2):
            view = writer.view(TICKS_TABLE, _TICKER)
            writer.commit(view, view.write(_trades(start_ns, DAY_NS // 20)))

    def read_ms(self, client: Client) -> tuple[float, float]:
        """Return the median wall and CPU time to read the last minute, each time after a new commit."""
        taken = []
        for _ in range(_READS):
            self.commit()
            began, cpu = time.perf_counter(), time.process_time()
            found = client.ticks(_TICKER, start=self.now_ns - _MINUTE_NS, end=self.now_ns, unit="ns")
            taken.append((time.perf_counter() - began, time.process_time() - cpu))
            if len(found) != 60 * _RATE:
                raise RuntimeError(f"expected {60 * _RATE} trades in the last minute, got {len(found)}")
        wall_s, cpu_s = map(statistics.median, zip(*taken, strict=True))
        return wall_s * 1_000, cpu_s * 1_000

    def bytes_on_disk(self) -> Counter[str]:
        with closing(open_catalog(self.settings.tables())) as catalog:
            table = catalog.load_table((NAMESPACE, TICKS_TABLE))
        live, sizes = {plain_path(task.file.file_path) for task in table.scan().plan_files()}, Counter[str]()
        for path in Path(plain_path(table.location())).rglob("*.*"):
            kind = "live" if str(path) in live else "dead" if path.suffix == ".parquet" else "metadata"
            sizes[kind] += path.stat().st_size
        return sizes


def _trades(start_ns: int, span_ns: int) -> pa.Table:
    first = start_ns // _SECOND_NS * _RATE
    return invented(_TICKER, span_ns // _SECOND_NS * _RATE, first=first, start_ns=start_ns, span_ns=span_ns)


def _months_of_commits(report: Report, *, quick: bool) -> None:
    with tempfile.TemporaryDirectory() as name:
        market = _Market(Path(name))
        with announced(market.settings.tables(), Path(name)) as settings, Client(settings=settings) as client:
            while market.now_ns < START_NS + _MINUTE_NS:
                market.commit()
            start_ms, samples = market.read_ms(client), list[Counter[str]]()
            real_from_ns = START_NS + DAY_NS - (10 if quick else 80) * _MINUTE_NS
            while market.now_ns < real_from_ns:
                market.commit(min(_HOUR_NS - market.now_ns % _HOUR_NS, real_from_ns - market.now_ns))
            while market.now_ns < START_NS + DAY_NS - (2 * _READS + 1) * _COMMIT_NS:
                market.commit()
                if not market.now_ns % (5 * _MINUTE_NS):
                    samples.append(market.bytes_on_disk())
            day_ms = market.read_ms(client)
            market.add_earlier_days(3 if quick else 29)
            month_ms = market.read_ms(client)
    for case, (wall_ms, cpu_ms) in (("at the start", start_ms), ("after a day", day_ms), ("after 30 days", month_ms)):
        report.add(f"the last minute, {case}", ms=wall_ms, cpu_ms=cpu_ms)
    # Dead files come and go with each hour's compaction, so the last hour is averaged.
    sizes = {k: statistics.mean(one[k] for one in samples[-12:]) for k in ("live", "dead", "metadata")}
    report.add("market.ticks after a day, MB", **{kind: size / 1e6 for kind, size in sizes.items()})
    report.ratio("last_minute_after_a_day", day_ms[0] / start_ms[0], goal_max=1.5)
    report.ratio("last_minute_after_30_days", month_ms[0] / start_ms[0], goal_max=2)
    report.ratio("metadata_and_dead_to_live", (sizes["metadata"] + sizes["dead"]) / sizes["live"], goal_max=0.5)
