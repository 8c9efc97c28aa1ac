"""What do executors take off the driver, how do the jobs scale with cores, and is latency on one machine kept?

``SPARK_SCALING_ROUNDS=5`` repeats the large micro-batches in alternation and reports medians. On a shared machine the
ratio of two cores to one needs that.
"""

from __future__ import annotations

import os
import statistics
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from pyspark.sql import SparkSession
from pyspark.sql import functions as f

from benchmarks.job_world import JobWorld, pulled_bar, pulling, threshold_triggers
from benchmarks.processes import RELAY
from benchmarks.release import RELEASE, install_release
from benchmarks.report import Latency, Report
from benchmarks.spark_batches import BatchTiming, TimedJob
from benchmarks.tick_log import TickLog
from relay.eventlog import CONTROL_TOPIC
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.observability import Counters
from relay.protocol.envelope import encode_record
from relay.transport import Socket, new_context, receive
from spark_jobs.batch.selection import BarSelection
from spark_jobs.batch.tick_sums import bars_from_ticks
from spark_jobs.runtime.notifier import ManagerNotifier
from spark_jobs.runtime.session import open_session
from spark_jobs.runtime.settings import JobSettings
from tests.support.servers.kafka import RunningKafka
from tests.support.servers.spark import session_on

__all__ = ["run"]

_SECOND_NS = 10**9
_TICKERS, _RATE, _PERIODS = 200, 5_000, (1, 60)
_LIVE_RATE = 2_000
"""The release must keep up with it, or its backlog would be measured."""
_Start = Callable[..., TimedJob]


def run(*, quick: bool) -> Report:
    """Time micro-batches in both places and on different core counts, then live latency beside the release's."""
    report = Report(
        "spark_scaling",
        str(__doc__).splitlines()[0],
        layout="Kafka and a local Spark on pinned cores; 200 tickers, bars of 1 s and 60 s, 1,000 triggers",
        durability="as in use: bars and events are acknowledged by Kafka, ticks are committed",
    )
    with tempfile.TemporaryDirectory() as name, closing(RunningKafka(Path(name) / "kafka")) as kafka:
        _latency(report, kafka, Path(name), quick=quick)
        cores = 4 if len(os.sched_getaffinity(0)) >= 4 else 2
        world = JobWorld(kafka, Path(name) / "backlog", bars_periods=_PERIODS, master=f"local[{cores}]")
        with closing(world.log):
            _backlog(report, world, ticks=30_000 if quick else 200_000, cores=cores)
    return report


def _backlog(report: Report, world: JobWorld, *, ticks: int, cores: int) -> None:
    for request in threshold_triggers(1_000):
        world.log.append(world.prefix + CONTROL_TOPIC, key=request.trigger_id.encode(), value=encode_record(request))
    # In the future, because a trigger sees nothing from before its registration.
    start_ns = (time.time_ns() // (60 * _SECOND_NS) + 60) * 60 * _SECOND_NS
    TickLog(world.log, prefix=world.prefix, tickers=_TICKERS).ticks(
        ticks, start_ns=start_ns, step_ns=_SECOND_NS // _RATE
    )
    with ExitStack() as opened:
        pull = opened.enter_context(pulling(world.pull_port))
        session = open_session(world.settings, name="benchmark")
        opened.callback(session.stop)
        # Spark logs a stack trace for each query that is stopped in a micro-batch.
        session.sparkContext.setLogLevel("OFF")
        notifier = ManagerNotifier(new_context(), world.settings.manager_notification_endpoint, Counters())
        opened.callback(notifier.close)
        start = partial(TimedJob, world, session, notifier)
        _memory(report, start, ticks, pull)
        _small_batches(report, start, ticks)
        timings, archive = _large_batches(report, start, ticks, cores)
        _goals(report, timings)
        _rebuild(report, session, archive, ticks, folded_s=timings["bars", 0].seconds)


def _memory(report: Report, start: _Start, ticks: int, pull: Socket) -> None:
    """Work off a backlog of ten batch limits, which also warms Spark up."""
    with closing(start("bars", cores=2, records=ticks // 10)) as job:
        used = []
        for number in range(1, 11):
            job.batch()
            # The manager's stand-in is in this process, so its queue would count as the driver's memory.
            while receive(pull) is not None:
                pass
            if number in (2, 10):
                used.append(job.driver_mib())
    report.add("driver memory, backlog of ten batches", after_2_mib=used[0], after_10_mib=used[1])
    report.ratio("driver_memory_10_batches_to_2", used[1] / used[0], goal_max=1.1)


def _small_batches(report: Report, start: _Start, ticks: int) -> None:
    with (
        closing(start("bars", cores=0, records=5_000)) as driver,
        closing(start("bars", cores=2, records=5_000)) as tasks,
    ):
        pairs = [(driver.batch().seconds, tasks.batch().seconds) for _ in range(min(9, ticks // 5_000))]
    in_driver, distributed = map(statistics.median, zip(*pairs, strict=True))
    report.add("bars, batches of 5,000", driver_s=in_driver, executors_s=distributed)
    report.ratio("small_batch_time_to_driver", distributed / in_driver, goal_max=1.3)


def _large_batches(
    report: Report, start: _Start, ticks: int, cores: int
) -> tuple[dict[tuple[str, int], BatchTiming], JobSettings]:
    """Return the median timing by job and cores (0: the driver), and the settings of a filled archive."""
    found: defaultdict[tuple[str, int], list[BatchTiming]] = defaultdict(list)
    differing = 0
    for name in ("triggers", "bars", "ticks"):
        with closing(start(name, cores=cores, records=2_000)) as warm_up:
            warm_up.batch()
        places = (0, 2, 1, 4) if cores == 4 else (0, 2, 1) if name == "bars" else (0, 2)
        outputs = {}
        for place in places * int(os.environ.get("SPARK_SCALING_ROUNDS", "1")):
            with closing(start(name, cores=place, records=2 * ticks)) as job:
                found[name, place].append(job.batch())
                if place in (0, 2) and place not in outputs:
                    outputs[place] = Counter(job.output())
        differing += (outputs[0] - outputs[2]).total() + (outputs[2] - outputs[0]).total()
        report.notes[f"{name}, results compared"] = outputs[0].total()
    medians = {case: sorted(timings)[len(timings) // 2] for case, timings in found.items()}
    for (name, place), timing in medians.items():
        case = f"{name}, executors on {place} core{'s' * (place > 1)}" if place else f"{name}, in the driver"
        report.add(case, ticks_per_second=round(ticks / timing.seconds), **timing._asdict())
    report.ratio("results_that_differ", differing, goal_max=0)
    return medians, job.context.settings


def _goals(report: Report, timings: dict[tuple[str, int], BatchTiming]) -> None:
    for name, speed_goal, four_goal in (("bars", 1.15, 2.5), ("ticks", 1.0, 2.5), ("triggers", None, 2.0)):
        driver, two = timings[name, 0], timings[name, 2]
        share = (two.python_s - two.publish_s) / (driver.python_s - driver.publish_s)
        report.ratio(f"{name}_driver_python_time", share, goal_max=0.05)
        report.ratio(f"{name}_throughput_to_driver", driver.seconds / two.seconds, goal_min=speed_goal)
        if (name, 4) in timings:
            report.ratio(
                f"{name}_four_cores_to_one", timings[name, 1].seconds / timings[name, 4].seconds, goal_min=four_goal
            )
    driver, one, two = (timings["bars", cores] for cores in (0, 1, 2))
    report.ratio("bars_driver_python_time_with_publishing", two.python_s / driver.python_s, goal_max=0.25)
    report.ratio("bars_two_cores_to_one", one.seconds / two.seconds, goal_min=1.4)
    if ("bars", 4) not in timings:
        # Amdahl's law: the time that the second core saves is half of the parallel part.
        parallel_s = min(2 * (one.seconds - two.seconds), one.seconds - one.python_s)
        speedup = round(one.seconds / (one.seconds - parallel_s * 3 / 4), 2)
        report.notes["bars, four cores to one (goal 2.5; calculated, not measured)"] = speedup


def _rebuild(report: Report, session: SparkSession, archive: JobSettings, ticks: int, *, folded_s: float) -> None:
    own = session_on((session, archive), archive.tables())
    # A batch job has seconds of fixed cost, so it gets four micro-batches of ticks.
    table = f"{archive.catalog_name}.market.ticks"
    copies = own.table(table).selectExpr("*", "explode(array('A', 'B', 'C')) AS copy")
    copies.withColumn("ticker", f.concat("copy", "ticker")).drop("copy").writeTo(table).append()
    for _ in range(2):
        began = time.perf_counter()
        bars = bars_from_ticks(BarSelection(own, archive.catalog_name, (), 1, Range(0, TIME_NS_MAX))).buckets.count()
        seconds = time.perf_counter() - began
    report.add(f"rebuild by SQL, {4 * ticks:,} ticks, warm", ticks_per_second=round(4 * ticks / seconds), bars=bars)
    report.ratio("rebuild_to_folding_in_the_driver", 4 * folded_s / seconds, goal_min=3)


def _latency(report: Report, kafka: RunningKafka, folder: Path, *, quick: bool) -> None:
    programs, p95 = {"current": RELAY}, {}
    if (released := install_release(folder / "release")) is not None:
        programs["release"] = ["env", *map("=".join, released.items()), *RELAY]
    for version, program in programs.items():
        world = JobWorld(kafka, folder / version, bars_periods=_PERIODS)
        with closing(world.log), world.driver("history", "ticks", "bars", "triggers", program=program):
            latency = _final_bars(world, rate=200 if quick else _LIVE_RATE, seconds=3 if quick else 20)
        p95[version] = latency.p_us(95)
        report.add(f"final bars, live, {version}", count=latency.count, p50_us=latency.p_us(50), p95_us=p95[version])
    if p95.get("release") and p95["current"]:
        report.ratio("final_p95_to_release", p95["current"] / p95["release"], goal_max=1.1)
    else:
        report.notes["latency"] = f"not compared; that needs final bars from both, and a clone with commit {RELEASE}"


def _final_bars(world: JobWorld, *, rate: int, seconds: int) -> Latency:
    """Return the delays from a bar's end to its arrival, after a warm-up as long as the measurement."""
    feed, stopping, latency = TickLog(world.log, prefix=world.prefix, tickers=_TICKERS), threading.Event(), Latency()
    thread = threading.Thread(target=feed.live, args=(rate,), kwargs={"stopping": stopping}, daemon=True)
    with pulling(world.pull_port) as pull:
        thread.start()
        warm_ns = time.time_ns() + seconds * _SECOND_NS
        while time.time_ns() < warm_ns + seconds * _SECOND_NS:
            bar, now_ns = pulled_bar(pull), time.time_ns()
            if bar is not None and bar.is_final and bar.period_seconds == 1 and now_ns > warm_ns:
                latency.record_ns(now_ns - bar.timestamp - _SECOND_NS)
        stopping.set()
        thread.join()
    return latency
