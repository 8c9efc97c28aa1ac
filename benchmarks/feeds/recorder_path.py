"""``relay up`` that records the mixed exchange, and trials of what it sustains."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import certifi
import duckdb
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.manifest import DataFile

from benchmarks.feeds.real_mix import FIRST_NUMBER, STREAMS
from benchmarks.feeds.tick_paths import TickPath
from benchmarks.processes import RELAY, cpu_seconds, wait_for
from benchmarks.server.class_archive import await_class_archive

__all__ = ["RecorderPath", "Trial"]

_TABLES = {"tick": "ticks", "quote": "quotes", "book": "books"}
_COLUMNS = {
    "tick": "trade_number AS id, amount * 100000000 AS units",
    "quote": "sequence AS id, bid_amount * 100000000 AS units",
    "book": "sequence AS id, if(upper(kind) = 'DELTA', list_sum(bid_amounts), 0) "
    "* (10 ** (8 - amount_decimals))::BIGINT AS units",
}
_COUNT_AND_CHECKSUM = """
    WITH rows AS (SELECT ticker, received_ns, {columns} FROM stored),
    earlier AS (SELECT ticker, max(id) AS last FROM rows WHERE received_ns < $since GROUP BY ticker),
    later AS (
        SELECT max(units) AS units FROM rows LEFT JOIN earlier USING (ticker)
        WHERE received_ns >= $since AND id > coalesce(last, {first}) GROUP BY ticker, id
    )
    SELECT count(*), sum(units)::HUGEINT FROM later
"""
"""Each message counts once: the rows that prove quiet time repeat its id."""
_SKIPPED_QUOTES = """
    WITH steps AS (
        SELECT number - lag(number) OVER own = 1 AS is_proved, sequence - lag(sequence) OVER own - 1 AS skipped
        FROM stored WHERE received_ns >= $since WINDOW own AS (PARTITION BY ticker ORDER BY number)
    )
    SELECT sum(skipped) FILTER (is_proved), sum(skipped) FILTER (NOT is_proved) FROM steps WHERE skipped > 0
"""
"""The stand-in's sequences rise by one. Quotes that come late are dropped on purpose, and their time is missing."""
_LAG_MAX_S = {"exchange": 1.0, "ingestor": 2.0, "archive": 20.0}
"""An archive that keeps up lags by up to 10 s before a commit, and by more when a trial begins. Its growth decides."""
_GROWTH_MAX_S = 2.5
_STALLED_S = 30
_UNCHANGED_READS = 4


class Trial(NamedTuple):
    """What happened at one rate.

    Attributes:
        failure: empty if the rate was sustained.
        cpu_us: for each message, by process.
        is_whole: all rows have reached the tables in the end.
        exchange_us: the stand-in's CPU for each message, which the platform lacks on the same cores.
        sent: messages; fewer than were due if the platform has held the exchange up.
    """

    rate: int
    failure: str
    cpu_us: dict[str, float]
    memory_mib: dict[str, int]
    is_whole: bool
    sent: int
    exchange_us: float


class RecorderPath(TickPath):
    """Records every kind of every market. No client is connected.

    Args:
        spread_rate: see :func:`~benchmarks.feeds.real_mix.real_mix`.
        name: the exchange whose format is played: BINANCE, BITGET or GATE.

    Attributes:
        socket_port: of the exchange's sockets, which use TLS.
    """

    def __init__(self, markets: int, spread_rate: int = 0, name: str = "BINANCE") -> None:
        if name == "BINANCE":
            super().__init__(markets, "benchmarks.feeds.mixed_exchange", str(spread_rate))
        else:
            super().__init__(markets, "benchmarks.feeds.declared_exchange", str(spread_rate), name)
        self._name = name
        self._kinds: Sequence[str] = tuple(STREAMS)
        tls = self.ask("tls")
        self.socket_port: int = tls["port"]
        # A first start downloads Spark's libraries, so the usual authorities are kept.
        usual = Path(os.environ.get("SSL_CERT_FILE") or certifi.where())
        self._authorities = self._folder / "authorities.pem"
        self._authorities.write_bytes(usual.read_bytes() + b"\n" + Path(tls["certificate"]).read_bytes())

    def start(
        self,
        release: Mapping[str, str] | None = None,
        *,
        ingestors: int = 1,
        keeps_raw: bool = True,
        more: Mapping[str, str] | None = None,
    ) -> None:
        """Start the platform, and :meth:`record`."""
        self.start_empty(release, ingestors=ingestors, keeps_raw=keeps_raw, more=more)
        self.record()

    def start_empty(
        self,
        release: Mapping[str, str] | None = None,
        *,
        ingestors: int = 1,
        keeps_raw: bool = True,
        more: Mapping[str, str] | None = None,
        others: Sequence[RecorderPath] = (),
    ) -> None:
        """Start the platform without a recording. A release is given enough slots.

        Args:
            others: further exchanges that this platform is to serve. Their own paths then use it.
        """
        markets = len(self.exchange.symbols)
        paths = (self, *others)
        self._authorities.write_bytes(b"\n".join(path._authorities.read_bytes() for path in paths))
        settings = {
            # For the defaults of a real recording. Both URLs are the stand-in's, so no exchange is asked.
            "RELAY_UP_LIVE": "true",
            "RELAY_INGESTOR_BINANCE_SOCKET_URL": f"wss://localhost:{self.socket_port}",
            "SSL_CERT_FILE": str(self._authorities),
            "RELAY_UP_EXCHANGES": json.dumps([path._name for path in paths]),
            **{name: value for path in paths for name, value in path._declared_settings().items()},
            **(more or {}),
        }
        if not release:
            settings["RELAY_UP_INGESTORS"] = str(ingestors)
        if not release and not keeps_raw:
            settings["RELAY_INGESTOR_RAW_DAYS"] = "0"
        self.start_platform(release, more=settings, slots=len(STREAMS) * markets if release else None)
        await_class_archive(self.data_folder)
        for other in others:
            other.address = self.address
            other.data_folder = self.data_folder

    def _declared_settings(self) -> dict[str, str]:
        """Return the settings that give a declared exchange the stand-in for each of its hosts."""
        if self._name == "BINANCE":
            return {}
        keys = ["SOCKET_URL", "CONTRACTS_SOCKET_URL"] if self._name == "GATE" else ["SOCKET_URL"]
        urls = dict.fromkeys(keys, f"wss://localhost:{self.socket_port}")
        urls["BASE_URL"] = f"http://127.0.0.1:{self.exchange.port}"
        return {f"RELAY_INGESTOR_EXCHANGE__{self._name}__{key}": url for key, url in urls.items()}

    def record(self) -> None:
        """Add the recording. Return once every feed is subscribed and every book has its snapshot."""
        markets = len(self.exchange.symbols)
        request_port, subscribe_port = self.address.split(",")
        command = [*RELAY, "record", "add", f"*.{self._name}", "--timeout=300", *(f"--kind={kind}" for kind in STREAMS)]
        command += [f"--request-port={request_port}", f"--subscribe-port={subscribe_port}"]
        subprocess.run(command, env=os.environ | self._release, check=True, stdout=subprocess.DEVNULL)

        def is_subscribed() -> bool:
            time.sleep(0.5)
            truth = self.ask("truth")
            return bool(truth["streams"] >= len(STREAMS) * markets and truth["snapshots"] >= markets)

        wait_for(is_subscribed, what="the subscriptions and snapshots", within_s=900)

    def deepen_books(self) -> None:
        """Wait for the deeper snapshots. A book gets its own once the first messages have dated it."""

        def is_deepened() -> bool:
            before = self.ask("truth")["snapshots"]
            time.sleep(3)
            return bool(self.ask("truth")["snapshots"] == before)

        wait_for(is_deepened, what="the deeper snapshots", within_s=900)

    def play(self, kinds: Sequence[str]) -> None:
        """Choose the kinds that the exchange sends."""
        self._kinds = kinds
        self.ask(f"kinds/{','.join(kinds)}")

    def trial(self, rate: int, seconds: int, *, is_checked: bool = False, may_lag: bool = False) -> Trial:
        """Offer a rate until the time is over or a part lags, and let the platform catch up afterwards.

        Args:
            is_checked: compare the tables with what was sent, by count and checksum.
        """
        before = self.ask("truth")["sent"]
        began_ns = time.time_ns()
        stored = self.stored_rows()
        cpu = self.cpu_seconds()
        exchange_s = cpu_seconds(self.exchange.process)
        sent = self.exchange.set_rate(rate)
        failure = self._watch(rate, seconds, stored, may_lag=may_lag)
        count = max(1, self.exchange.set_rate(0) - sent)
        exchange_us = round((cpu_seconds(self.exchange.process) - exchange_s) * 1e6 / count, 2)
        memory_mib = self.memory_mib()
        cpu_us = {part: round((used - cpu[part]) * 1e6 / count, 2) for part, used in self.cpu_seconds().items()}
        if missing := self._catch_up(sent, stored):
            failure = f"{failure} ({missing:,} rows are missing)".strip()
        elif is_checked and not failure:
            failure = self.difference(before, began_ns)
        return Trial(rate, failure, cpu_us, memory_mib, not missing, count, exchange_us)

    def _watch(self, rate: int, seconds: int, stored: int, *, may_lag: bool) -> str:
        began = time.monotonic()
        archive_lags: list[float] = []
        age_s = self._data_age_s()
        while time.monotonic() - began < seconds:
            time.sleep(1)
            lags = {
                "exchange": self.ask("truth")["behind_s"],
                "archive": time.monotonic() - began - (self.stored_rows() - stored) / rate,
            }
            # Its status page lists every feed, which takes its time.
            if len(archive_lags) % 5 == 4:
                earlier_s = age_s
                age_s = self._data_age_s()
                # A quiet feed keeps the age that it had in an earlier overload, so only a growing age counts.
                lags["ingestor"] = age_s if age_s > earlier_s else 0
            archive_lags.append(lags["archive"])
            lagging = [part for part, lag in lags.items() if lag > _LAG_MAX_S[part]]
            if lagging and not may_lag:
                return " ".join(f"{part} lags" for part in lagging) + f" after {time.monotonic() - began:.0f} s"
        # The lag is a saw tooth, so its low points are compared: the last ten seconds with the second ten.
        if len(archive_lags) >= 30 and min(archive_lags[-10:]) > min(archive_lags[10:20]) + _GROWTH_MAX_S:
            return "the archive's lag grows"
        return ""

    def _data_age_s(self) -> float:
        return self.ingestor_counters().get("live.data_age_ms.max", 0) / 1000

    def _catch_up(self, sent: int, stored: int) -> int:
        """Return how many rows the tables lack once they make no progress."""
        last = None
        moved_at = time.monotonic()
        while True:
            time.sleep(0.5)
            missing = self.exchange.set_rate(0) - sent - (self.stored_rows() - stored)
            if missing <= 0:
                return 0
            if last is None or missing < last - len(STREAMS) * len(self.exchange.symbols):
                last = missing
                moved_at = time.monotonic()
            elif time.monotonic() - moved_at > _STALLED_S:
                return missing

    def difference(self, before: Mapping[str, list[int]], since_ns: int) -> str:
        """Compare the tables with what was sent since a time, when the exchange had sent ``before``; empty if equal."""
        # Checkpoints and quiet rows count as stored rows too, so the last messages may still be on their way.
        after = self.ask("truth")["sent"]
        expected = {kind: tuple(b - a for a, b in zip(before[kind], after[kind], strict=True)) for kind in self._kinds}
        seen: list[dict[str, tuple[int, int]]] = []
        while len(seen) < _UNCHANGED_READS or seen[-1] != seen[-_UNCHANGED_READS]:
            time.sleep(6)
            found = {kind: self._count_and_checksum(kind, since_ns) for kind in self._kinds}
            if found == expected:
                return ""
            seen.append(found)
        sys.stderr.write(f"expected {expected}, found {found}\n")
        in_proved, in_missing = self._sums("quote", _SKIPPED_QUOTES, since_ns) if "quote" in self._kinds else (0, 0)
        return f"the tables differ from what was sent; absent quotes: {in_missing} reported, {in_proved} unreported"

    def files_of(self, kind: str) -> list[DataFile]:
        """Return the data files of a kind's table."""
        catalog = SqlCatalog("lake", uri=f"sqlite:///{self.data_folder}/lake/catalog.db")
        [namespace] = catalog.list_namespaces()
        return [task.file for task in catalog.load_table((*namespace, _TABLES[kind])).scan().plan_files()]

    def _count_and_checksum(self, kind: str, since_ns: int) -> tuple[int, int]:
        return self._sums(kind, _COUNT_AND_CHECKSUM.format(columns=_COLUMNS[kind], first=FIRST_NUMBER), since_ns)

    def _sums(self, kind: str, query: str, since_ns: int) -> tuple[int, int]:
        files = [file.file_path for file in self.files_of(kind)]
        with duckdb.connect() as connection:
            rows = connection.read_parquet([name.removeprefix("file://") for name in files])
            rows.filter(f"suffix(ticker, '.{self._name}')").create_view("stored")
            first, second = connection.execute(query, {"since": since_ns}).fetchone() or (0, 0)
        return first or 0, second or 0

    def stored_rows(self) -> int:
        """Return how many rows the jobs have committed, of the kinds that play."""
        counters = self.job_counters() or {}
        return sum(counters.get(f"{_TABLES[kind]}.rows", 0) for kind in self._kinds)

    def ask(self, name: str) -> Any:
        """Return the exchange's answer at a path of its API."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.exchange.port}/api/v3/{name}", timeout=120) as answer:
            return json.load(answer)
