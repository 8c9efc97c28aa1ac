"""What does recording cost on S3, and how many round trips does a read take?

The clock is simulated, and requests are counted by a proxy in front of a real S3 server. The release's bill is that of
its commits alone. Ours includes the manager's checks, compaction, and the removal of every file that was replaced.
"""

from __future__ import annotations

import json
import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from benchmarks.release import install_release, unpack_source
from benchmarks.report import Report
from benchmarks.tables.store_recording import MIDNIGHT_NS, Recording
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.scan_cache import files_in
from relay.tables.port import FeedRange
from relay.tables.reader import LocalTableReader, open_tables
from relay.tables.schema import SPANS_TABLE, TICKS_TABLE
from relay.tables.settings import TableSettings
from relay_client.stored.tick_flows import read_completeness_and_rows
from spark_jobs.runtime.settings import JobSettings
from tests.support.servers.s3_proxy import Request, round_trips
from tests.support.servers.team_storage import TeamTables, running_team_storage
from tests.support.stored.feed_rows import FEEDS, SECOND_NS

__all__ = ["run"]

_RELEASE = "ef2aff09"
_SCRIPT_COMMIT = "96f25baf"
"""Has the recording script with the internal module paths of that release."""
_RELEASE_SECONDS = 5
_MONTH_SECONDS = 30 * 86_400
_PUT_DOLLARS = 0.005 / 1_000
_GET_DOLLARS = 0.0004 / 1_000
"""List prices of S3 Standard in us-east-1. A DELETE is free."""
_DELAY_S = 0.03
_HOUR_NS = 3_600 * SECOND_NS
_LAPSE_SECONDS = 150
"""Of the simulated clock for each commit of the three hours. The archive does not pause between them."""


def run(*, quick: bool) -> Report:
    """Measure each part on tables of its own."""
    report = Report(
        "object_store",
        str(__doc__).splitlines()[0],
        layout="PostgreSQL, and SeaweedFS behind a proxy; the jobs' writes here, the manager and the client elsewhere",
        durability="as the store gives it",
    )
    tickers = 20 if quick else 200
    with tempfile.TemporaryDirectory() as name, running_team_storage(Path(name, "storage")) as storage:
        with storage.new_tables() as ours, storage.new_tables() as released, ThreadPoolExecutor(1) as beside:
            baseline = beside.submit(_released_bill, released, Path(name, "release"), tickers)
            dollars = _add_bill(report, "a month", *_our_bill(ours, tickers, minutes=5 if quick else 15))
            if (requests := baseline.result()) is None:
                report.notes["baseline"] = f"this clone lacks the commit {_RELEASE}"
            else:
                before = _add_bill(report, "a month of release 0.3.0", requests, 2 * _RELEASE_SECONDS)
                report.ratio("the month's bill", dollars / before, goal_max=0.1)
        with storage.new_tables() as team:
            _open_day(report, team, Path(name), tickers, hours=1 if quick else 3)
    return report


def _options(where: TableSettings) -> dict[str, Any]:
    return {"catalog_uri": where.catalog_uri, "warehouse": where.warehouse, "catalog_properties": where.properties}


def _add_bill(report: Report, case: str, requests: Sequence[Request], seconds: int) -> float:
    months = seconds / _MONTH_SECONDS
    kinds = Counter("put" if one.is_billed_as_put else "free" if one.method == "DELETE" else "get" for one in requests)
    dollars = (kinds["put"] * _PUT_DOLLARS + kinds["get"] * _GET_DOLLARS) / months
    report.add(case, puts=round(kinds["put"] / months), gets=round(kinds["get"] / months), dollars=dollars)
    return dollars


def _released_bill(team: TeamTables, folder: Path, tickers: int) -> list[Request] | None:
    """Return the requests of two of its commit intervals, after the first ones, which replace no file yet."""
    folder.mkdir()
    if (environment := install_release(folder, _RELEASE)) is None:
        return None
    scripts = folder / "scripts"
    if not unpack_source(scripts, _SCRIPT_COMMIT):
        return None
    environment["PYTHONPATH"] += f"{os.pathsep}{scripts}"
    script = scripts / "benchmarks" / "store_recording.py"
    command = [sys.executable, str(script), json.dumps(_options(team.settings)), str(tickers)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=os.environ | environment, stdin=pipe, stdout=pipe, text=True) as process:

        def commit(count: int) -> None:
            assert process.stdin
            assert process.stdout
            for _ in range(count):
                print(_RELEASE_SECONDS, file=process.stdin, flush=True)
                if not process.stdout.readline():
                    raise RuntimeError("the release has failed to commit")

        commit(6)
        with team.proxy.counting() as requests:
            commit(2)
    return requests


def _our_bill(team: TeamTables, tickers: int, *, minutes: int) -> tuple[list[Request], int]:
    """Return the requests of the last minutes of an hour, and their seconds."""
    # With one snapshot, the files that a steady recording removes hours later are removed within the count.
    settings = JobSettings(**_options(team.settings), snapshots_max=1)
    interval = settings.sink_seconds()
    recording = Recording(settings, tickers, MIDNIGHT_NS + _HOUR_NS - (minutes * 60 + interval) * SECOND_NS)
    recording.commit(interval)
    # The first run also looks for orphans, which is then due once a day.
    recording.maintain()
    reading = json.dumps(_options(replace(team.settings, properties=team.reader_properties)))
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as manager, team.proxy.counting() as requests:
        while recording.now_ns < MIDNIGHT_NS + _HOUR_NS:
            mark = Range(recording.now_ns, recording.now_ns + 60 * SECOND_NS)
            recording.commit(interval)
            manager.submit(_check_rows, reading, recording.tickers, mark).result()
            if not recording.now_ns % (settings.maintenance_expiry_seconds * SECOND_NS):
                recording.maintain()
        # The daily run expires snapshots however few they are, and the next run removes their files.
        for seconds in (settings.maintenance_orphans_seconds, settings.maintenance_expiry_seconds):
            recording.now_ns += seconds * SECOND_NS
            recording.maintain()
    return requests, minutes * 60


@cache
def _tables(options: str) -> LocalTableReader:
    return open_tables(JobSettings(**json.loads(options)).tables())


def _check_rows(options: str, tickers: Sequence[str], mark: Range) -> None:
    wanted = [FeedRange(ticker, kind, mark) for ticker in tickers for kind in FEEDS]
    assert len(_tables(options).having_rows(wanted)) == len(wanted)


def _open_day(report: Report, team: TeamTables, folder: Path, tickers: int, *, hours: int) -> None:
    local = TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse")
    files = {}
    for place, where in (("a local disk", local), ("S3", team.settings)):
        settings = JobSettings(**_options(where), maintenance_tables=(TICKS_TABLE, SPANS_TABLE))
        recording = Recording(settings, tickers, MIDNIGHT_NS, kinds=(TICK.name,))
        team.proxy.delay_s = _DELAY_S
        _record_beside_maintenance(recording, MIDNIGHT_NS + hours * _HOUR_NS)
        with closing(open_catalog(where)) as catalog:
            files[place] = len(files_in(existing_table(catalog, TICKS_TABLE)))
        counts = {name: recording.counters.get(f"maintenance.{name}") for name in ("conflicts", "files.given_up")}
        report.add(f"the open day after {hours} h on {place}", files=files[place], **counts)
    report.ratio("files of the open day", files["S3"] / files["a local disk"], goal_max=1.2)
    # The most files wait just before the next compaction.
    team.proxy.delay_s = 0
    for _ in range(settings.maintenance_compaction_seconds // settings.sink_seconds() - 1):
        recording.commit(settings.sink_seconds())
    team.proxy.delay_s = _DELAY_S
    reading = json.dumps(_options(replace(team.settings, properties=team.reader_properties)))
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as client, team.proxy.counting() as requests:
        rows, seconds = client.submit(_read_last_hour, reading, recording.tickers[0], recording.now_ns).result()
    trips = round_trips(requests)
    report.add("a new client reads a ticker's last hour", rows=rows, requests=len(requests), ms=seconds * 1_000)
    report.ratio("round trips in sequence", trips, goal_max=10)


def _record_beside_maintenance(recording: Recording, end_ns: int) -> None:
    """The archive commits without a pause, and a run of maintenance starts each quarter of an hour, if none is on."""
    with ThreadPoolExecutor(1) as maintenance:
        running = None
        while recording.now_ns < end_ns:
            recording.commit(_LAPSE_SECONDS)
            is_due = not recording.now_ns % (900 * SECOND_NS) and recording.now_ns < end_ns
            if is_due and (running is None or running.done()):
                running = maintenance.submit(recording.maintain)
    recording.maintain()


def _read_last_hour(options: str, ticker: str, now_ns: int) -> tuple[int, float]:
    started = time.perf_counter()
    _, rows = read_completeness_and_rows(
        _tables(options), TICK, ticker, Range(now_ns - _HOUR_NS, now_ns), now_ns=now_ns
    )
    return len(rows), time.perf_counter() - started
