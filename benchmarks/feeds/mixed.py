"""How many messages a second of a real feed's mix does the platform record, and what does a whole exchange cost?

``MIXED_PARTS`` selects among ``current``, ``raw``, ``release``, ``cost``, ``peers``, ``bytes``, ``exchange``,
``exchanges``, ``live``, ``latency``, ``lanes`` and ``formats``. ``MIXED_WORKS`` selects among ``quotes``, ``books``,
``trades`` and ``mix``, and ``MIXED_EXCHANGES`` among the exchanges of the last two parts.
"""

from __future__ import annotations

import gzip
import math
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from itertools import zip_longest
from pathlib import Path
from statistics import median

import pyarrow.parquet as pq

from benchmarks.feeds.book_exchange import RECORDING
from benchmarks.feeds.book_peers import install_peers
from benchmarks.feeds.books import measure_live
from benchmarks.feeds.mixed_lanes import measure_lanes
from benchmarks.feeds.mixed_latency import measure_latency
from benchmarks.feeds.mixed_peers import CRYPTOFEED_CLASSES, compressing_us, cryptofeed_cost
from benchmarks.feeds.real_mix import STREAMS, real_mix
from benchmarks.feeds.recorder_path import RecorderPath, Trial
from benchmarks.feeds.whole_exchange import measure_all_exchanges, measure_whole_exchange
from benchmarks.processes import RELAY
from benchmarks.release import install_release
from benchmarks.report import Report

__all__ = ["run"]

_RELEASE = "96f25baf"
_PARTS = "current raw release cost peers bytes exchange exchanges live latency lanes formats"
_COMPARED_PARTS = {"release", "cost", "exchange", "latency"}
_WORKS = {"trades": ("tick",), "mix": tuple(STREAMS), "quotes": ("quote",), "books": ("book",)}
_FIRST_RATES = {
    "current": {"mix": 50_000, "trades": 120_000, "quotes": 150_000, "books": 24_000},
    "without raw messages": {"mix": 50_000},
    "BITGET": {"mix": 50_000},
    "GATE": {"mix": 50_000},
    "release": {"mix": 50_000, "trades": 120_000, "quotes": 150_000, "books": 24_000},
}
"""Where the search begins. It is best a little below the limit, because a trial that loses rows costs a restart."""
_FORMATS = ("BITGET", "GATE")
_STEP = 1.15
_HALVED_STEP = ("mix", "trades")
"""Their ratio is too near its goal for whole steps."""
_WARM_UP_SHARE = 0.5
_WARM_UP_S = 30
_COLD_SHARE = 0.7
_QUICK_MARKETS = 20
_BURST_S = 10
_COST_RATE = 30_000
_REPEATS = 3
_SIZED_RATES = (33_000, 75_000, 300_000)


class _Recorder:
    """One version's platform. It is started again after a trial that it has not recovered from."""

    def __init__(self, report: Report, name: str, markets: int, release: Mapping[str, str] | None = None) -> None:
        self._report = report
        self._name = name
        self._markets = markets
        self._release = release
        self._warm_up_s = 3 if markets <= _QUICK_MARKETS else _WARM_UP_S
        self._path: RecorderPath | None = None

    def close(self) -> None:
        if self._path is not None:
            self._path.close()
        self._path = None

    def _started(self) -> RecorderPath:
        self._path = RecorderPath(self._markets, name=self._name if self._name in _FORMATS else "BINANCE")
        self._path.start(self._release, keeps_raw=self._name != "without raw messages")
        return self._path

    def ingestor_counters(self) -> Mapping[str, int]:
        """Return the counters since the platform's last start."""
        return {} if self._path is None else self._path.ingestor_counters()

    def cold_trial(self, rate: int, seconds: int) -> Trial:
        """Offer the mix to a new platform, as soon as it has subscribed."""
        self.close()
        self._started()
        return self.trial("mix", rate, seconds, is_checked=True, may_lag=True)

    def trial(self, work: str, rate: int, seconds: int, *, is_checked: bool = False, may_lag: bool = False) -> Trial:
        if self._path is None:
            self._path = self._started()
            # The first batches on executors start workers, and Java compiles for about a minute.
            mix_rate = _FIRST_RATES[self._name]["mix"]
            self._path.trial(min(rate, int(mix_rate * _WARM_UP_SHARE)), self._warm_up_s, may_lag=True)
            self._path.deepen_books()
        self._path.play(_WORKS[work])
        trial = self._path.trial(rate, seconds, is_checked=is_checked, may_lag=may_lag)
        case = f"{self._name}, {work}, {rate:,} a second, {seconds} s"
        self._report.add(
            case, result=trial.failure or "sustained", cpu_us_a_message=trial.cpu_us, exchange_us=trial.exchange_us
        )
        sys.stderr.write(f"{case}: {trial.failure or 'sustained'} {trial.cpu_us}\n")
        if not trial.is_whole:
            self.close()
        return trial

    def sustained(self, works: Sequence[str], *, quick: bool) -> dict[str, Trial]:
        """Return each work's fastest trial that holds. The works take turns, because a machine's speed drifts."""
        best: dict[str, Trial] = {}
        for trials in zip_longest(*(self._search(work, quick=quick) for work in works)):
            best |= {work: one for work, one in zip(works, trials, strict=True) if one and not one.failure}
        if not quick:
            best["mix"] = self._repeated(best["mix"])
        return best

    def _repeated(self, trial: Trial) -> Trial:
        """Lower the rate of the mix until it has held three times out of three."""
        rate = trial.rate
        held = 1
        while held < _REPEATS:
            trial = self.trial("mix", rate, 60, is_checked=True)
            held = 0 if trial.failure else held + 1
            rate = int(rate / _STEP**0.5) if trial.failure else rate
        return trial

    def _search(self, work: str, *, quick: bool) -> Iterator[Trial]:
        """Yield long, checked trials; each that holds is the fastest so far. Short ones find the rate to begin with."""
        rate = 2_000.0 if quick else float(_FIRST_RATES[self._name][work])
        while not quick and _has_room(self.trial(work, int(rate), 10)):
            rate *= _STEP**2
        held = 0.0
        has_failed = quick
        while not (held and has_failed):
            if rate < 100:
                raise RuntimeError(f"{self._name} sustains no rate of {work}")
            trial = self.trial(work, int(rate), 3 if quick else 60, is_checked=True)
            yield trial
            has_failed |= bool(trial.failure)
            held = held if trial.failure else rate
            rate = rate / _STEP if trial.failure else rate * _STEP
        if work in _HALVED_STEP and not quick:
            yield self.trial(work, int(held * _STEP**0.5), 60, is_checked=True)


def _has_room(trial: Trial) -> bool:
    """Return whether neither the two cores nor the ingestor's one are nearly used up."""
    cores = {part: used_us * trial.rate / 1e6 for part, used_us in trial.cpu_us.items()}
    return not trial.failure and sum(cores.values()) < 1.3 and cores["ingestor"] < 0.7


def run(*, quick: bool) -> Report:
    """Measure this checkout, the last release and the peers, one after another on the same messages."""
    markets = _QUICK_MARKETS if quick else 500
    report = Report(
        "mixed",
        str(__doc__).splitlines()[0],
        layout=f"relay up records {markets} markets of three kinds, without a client; "
        "the exchange shares its cores, and writes up to four messages at a time, over TLS",
        durability="every message goes to Kafka and Iceberg, and trades into bars; the peers write one file",
    )
    report.notes["messages"] = RECORDING.name if RECORDING.exists() else "invented"
    parts = os.environ.get("MIXED_PARTS", _PARTS).split()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        release = _install(report, folder) if _COMPARED_PARTS.intersection(parts) else None
        rates = _current(report, markets, quick=quick) if "current" in parts else {}
        if "raw" in parts and rates:
            _without_raw(report, rates["mix"], markets, quick=quick)
        if "formats" in parts:
            _formats(report, rates, markets, quick=quick)
        if "release" in parts and release:
            _release(report, rates, markets, release, quick=quick)
        if "cost" in parts and release:
            _cost(report, markets, release, quick=quick)
        if "peers" in parts:
            _peers(report, rates, markets, folder)
        if "bytes" in parts and RECORDING.exists():
            _bytes(report, folder)
        _many_feeds(report, parts, release, quick=quick)
        if "latency" in parts:
            measure_latency(report, release, seconds=3 if quick else 60)
    if "lanes" in parts:
        measure_lanes(report, markets, quick=quick)
    return report


def _many_feeds(report: Report, parts: Sequence[str], release: Mapping[str, str] | None, *, quick: bool) -> None:
    if "exchange" in parts:
        measure_whole_exchange(report, release, quick=quick)
    if "exchanges" in parts:
        measure_all_exchanges(report, quick=quick)
    if "live" in parts:
        measure_live(report, tickers=10 if quick else 200, seconds=3 if quick else 20, is_searching=False)


def _install(report: Report, folder: Path) -> Mapping[str, str] | None:
    if (release := install_release(folder, _RELEASE, with_accelerator=True)) is None:
        report.notes["release"] = f"not measured: this clone lacks commit {_RELEASE}"
    return release


def _works() -> list[str]:
    chosen = os.environ.get("MIXED_WORKS", " ".join(_WORKS)).split()
    return [work for work in _WORKS if work in chosen or work == "mix"]


def _current(report: Report, markets: int, *, quick: bool) -> dict[str, int]:
    recorder = _Recorder(report, "current", markets)
    try:
        best = recorder.sustained(_works(), quick=quick)
        burst = recorder.trial("mix", 2 * best["mix"].rate, _BURST_S, is_checked=True, may_lag=True)
        cold = recorder.cold_trial(int(_COLD_SHARE * best["mix"].rate), 3 if quick else 60)
    finally:
        recorder.close()
    rates = {work: trial.rate for work, trial in best.items()}
    report.notes["sustained messages a second"] = rates
    report.notes["CPU a message at those rates, µs"] = {work: trial.cpu_us for work, trial in best.items()}
    report.notes["sizing: cores, and those of ingestors"] = {rate: _cores(best["mix"], rate) for rate in _SIZED_RATES}
    report.notes["memory at the sustained mix, MiB"] = best["mix"].memory_mib
    report.notes["a burst of twice that rate"] = burst.failure or "nothing lost"
    report.notes[f"a cold start at {_COLD_SHARE} times that rate"] = cold.failure or "nothing lost"
    report.notes["share of the burst that the exchange could send"] = round(burst.sent / burst.rate / _BURST_S, 2)
    if "trades" in rates:
        report.ratio("mix_to_trades_alone", rates["mix"] / rates["trades"], goal_min=0.7)
    return rates


def _cores(trial: Trial, rate: int) -> tuple[int, int]:
    """Return the cores of the platform and of its ingestors that a rate fills by half."""
    whole_us = sum(trial.cpu_us.values())
    return math.ceil(2 * rate * whole_us / 1e6), math.ceil(2 * rate * trial.cpu_us["ingestor"] / 1e6)


def _without_raw(report: Report, rate: int, markets: int, *, quick: bool) -> None:
    recorder = _Recorder(report, "without raw messages", markets)
    try:
        without = recorder.sustained(["mix"], quick=quick)["mix"].rate
    finally:
        recorder.close()
    report.ratio("mix_to_mix_without_raw_messages", rate / without, goal_min=0.85)


def _formats(report: Report, rates: Mapping[str, int], markets: int, *, quick: bool) -> None:
    """Search the highest rate of the mix in other exchanges' formats."""
    chosen = os.environ.get("MIXED_EXCHANGES", " ".join(_FORMATS)).upper().split()
    for name in [name for name in _FORMATS if name in chosen]:
        with closing(_Recorder(report, name, markets)) as recorder:
            best = recorder.sustained(["mix"], quick=quick)["mix"]
            counters = recorder.ingestor_counters()
        messages = f"live.{name.lower()}.messages"
        share = round(counters.get(f"{messages}.native", 0) / counters[messages], 4) if messages in counters else None
        report.add(f"{name}, the highest rate", rate=best.rate, cpu_us_a_message=best.cpu_us, share_in_lanes=share)
        if rates:
            report.ratio(f"mix_of_{name.lower()}_to_binance", best.rate / rates["mix"], goal_min=0.6)


def _cost(report: Report, markets: int, release: Mapping[str, str], *, quick: bool) -> None:
    """Compare the CPU of a message at one rate, by the median of three trials."""
    rate, seconds = (2_000, 3) if quick else (_COST_RATE, 60)
    cpu_us = {}
    for name, version in {"current": None, "release": release}.items():
        with closing(_Recorder(report, name, markets, version)) as recorder:
            trials = [recorder.trial("mix", rate, seconds, is_checked=True) for _ in range(_REPEATS)]
        cpu_us[name] = median(sum(trial.cpu_us.values()) for trial in trials)
    report.ratio("cpu_a_message_to_release", cpu_us["current"] / cpu_us["release"], goal_max=0.75)


def _release(
    report: Report, rates: Mapping[str, int], markets: int, release: Mapping[str, str], *, quick: bool
) -> None:
    recorder = _Recorder(report, "release", markets, release)
    try:
        old = {work: trial.rate for work, trial in recorder.sustained(_works(), quick=quick).items()}
    finally:
        recorder.close()
    report.notes[f"sustained by {_RELEASE}"] = old
    for work, goal in {"mix": 1.25, "quotes": 0.95, "books": 0.95, "trades": 0.95}.items():
        if work in rates:
            report.ratio(f"{work}_to_release", rates[work] / old[work], goal_min=goal)


def _peers(report: Report, rates: Mapping[str, int], markets: int, folder: Path) -> None:
    """Each is one process, so its rate is what one core allows."""
    install_peers(folder / "peers")
    mix = real_mix(markets)
    cryptofeed_us, cryptofeed_mib = cryptofeed_cost(mix, markets, folder)
    peers = {"cryptofeed": cryptofeed_us, "compressing alone": compressing_us(mix, folder)}
    for name, cpu_us in peers.items():
        report.add(name, cpu_us_a_message=cpu_us, messages_a_second=int(1e6 / cpu_us))
    for exchange in [name for name in CRYPTOFEED_CLASSES if name != "BINANCE"]:
        report.add(f"cryptofeed, {exchange}", cpu_us_a_message=cryptofeed_cost(mix, markets, folder, exchange)[0])
    report.notes["memory of cryptofeed, without the frames, MiB"] = cryptofeed_mib
    if rates:
        report.ratio("mix_to_cryptofeed", rates["mix"] * peers["cryptofeed"] / 1e6, goal_min=5)
        report.ratio("mix_to_compressing_alone", rates["mix"] * peers["compressing alone"] / 1e6)


def _bytes(report: Report, folder: Path) -> None:
    """Store the recording's quotes once, as one file, which is what compaction leaves of a market's day."""
    data = folder / "data"
    data.mkdir()
    config = folder / "import.toml"
    config.write_text(f'[job]\ncatalog_uri = "sqlite:///{data}/catalog.db"\nwarehouse = "file://{data}/warehouse"\n')
    subprocess.run([*RELAY, "import", str(RECORDING), f"--config={config}"], check=True, stdout=subprocess.DEVNULL)
    files = [path for path in data.rglob("*.parquet") if "quotes" in path.parts]
    lines = []
    for row in pq.read_table(files, partitioning=None).to_pylist():
        numbers = (f"{row[name].normalize():f}" for name in ("ask_amount", "ask_price", "bid_price", "bid_amount"))
        lines.append(f"binance,BTCUSDT,{row['time_ns'] // 1000},{row['received_ns'] // 1000},{','.join(numbers)}\n")
    ours = sum(path.stat().st_size for path in files)
    theirs = len(gzip.compress("".join(lines).encode(), 6))
    report.add("bytes a quote", stored=ours / len(lines), tardis_csv_gzip=theirs / len(lines))
    report.ratio("quote_bytes_to_tardis_gzip", ours / theirs, goal_max=0.7)
