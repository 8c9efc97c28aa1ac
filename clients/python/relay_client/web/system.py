"""Condenses the status pages of the platform's processes into one report."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

import httpx
from pydantic import BaseModel

from relay.disk.usage import DiskState, disk_state
from relay.errors import SettingsError
from relay.model.kinds.registry import KINDS
from relay.observability.memory import tree_memory_bytes, usable_memory_bytes
from relay.supervisor.folder.data_folder import read_state
from relay.supervisor.part import part_title

__all__ = ["SystemReport", "add_memory", "read_memory", "read_system", "summarize"]

_Health = Literal["ready", "not ready", "no answer"]
_TIMEOUT_S = 3.0
_FAILURES_MAX = 100
_OWN_NAME = "web"
_PUBLISHED = {"live.ticks", *(f"live.{kind}.messages" for kind in KINDS)}


class ProcessHealth(BaseModel):
    """The health of one process. `title` is its display name."""

    name: str
    title: str
    health: _Health
    role: str
    error: str
    memory_bytes: int | None = None


class ExchangeHealth(BaseModel):
    """The live feeds of one exchange; `data_age_ms` is that of the oldest."""

    name: str
    tickers: int
    down: int
    lagging: int
    open_gaps: int
    data_age_ms: int | None
    reasons: list[str] = []


class ConsumerLag(BaseModel):
    topic: str
    job: str
    records: int
    is_running: bool


class FeedFailure(BaseModel):
    feed: str
    state: str
    reason: str


class SystemReport(BaseModel):
    """The health of the whole platform. A total is null while no process reports it."""

    processes: list[ProcessHealth]
    exchanges: list[ExchangeHealth]
    lag: list[ConsumerLag]
    free_slots: int | None
    busy_slots: int | None
    unfinished_requests: int | None
    queued_jobs: int | None
    messages: int | None = None
    """Trades and other messages that the ingestors have published since they started."""
    rows: int | None = None
    """The rows that the jobs have stored since they started."""
    disk: DiskState | None = None
    disk_warning: str = ""
    archive_bytes: int | None = None
    """The size of the tables. Like disk and memory, it is known only under `relay up`."""
    memory_bytes: int | None = None
    """The memory of all processes, with shared pages counted once."""
    memory_bytes_max: int | None = None
    failures: list[FeedFailure] = []
    spark_ui: str | None = None
    """The link to Spark's UI, if it is served. It works only on the server itself, or through a tunnel."""


async def read_system(
    http: httpx.AsyncClient, urls: Mapping[str, str], folder: Path | None = None, *, with_feeds: bool = True
) -> SystemReport:
    """Read all status pages. Without ``with_feeds``, the ingestors need not list each of their feeds."""
    headers = {} if with_feeds else {"Prefer": "return=minimal"}
    pages = await asyncio.gather(*(_fetch_status_page(http, url, headers) for url in urls.values()))
    report = summarize(dict(zip(urls, pages, strict=True)))
    with suppress(OSError):
        report.disk = await asyncio.to_thread(disk_state, folder, time.time()) if folder else None
    if report.disk is not None:
        report.disk_warning = report.disk.warning
        report.archive_bytes = report.disk.budget.tables_bytes if report.disk.budget else None
    return report


def read_memory(folder: Path) -> dict[str, int]:
    """Return the memory in bytes of each process that runs on a data folder; empty if the platform is not running."""
    try:
        state = read_state(folder)
    except SettingsError:
        return {}
    return {part["name"]: tree_memory_bytes(part["pid"]) for part in state["parts"]} if state else {}


def add_memory(report: SystemReport, memory: Mapping[str, int]) -> None:
    """Add the result of :func:`read_memory` to a report."""
    if _OWN_NAME in memory:
        # List the web server itself: it has no status page, but its memory is part of the total.
        report.processes.append(_process(_OWN_NAME, {}))
    for process in report.processes:
        process.memory_bytes = memory.get(process.name)
    if memory:
        report.memory_bytes = sum(memory.values())
        report.memory_bytes_max = usable_memory_bytes()


def summarize(pages: Mapping[str, Mapping[str, Any] | None]) -> SystemReport:
    """Combine status pages, keyed by process name, into a report. A page is None if its process did not answer."""
    answers = [page for page in pages.values() if page]
    # An ingestor names a source for each segment and kind, such as EXCHANGE:linear|book.
    sources = (name for page in answers for name in page.get("feeds", ()))
    feeds: dict[str, list[Mapping[str, Any]]] = {name.partition("|")[0].partition(":")[0]: [] for name in sources}
    for page in answers:
        for ticker, feed in page.get("tickers", {}).items():
            feeds.setdefault(ticker.partition("|")[0].rpartition(".")[2], []).append(feed)
    lag = [
        ConsumerLag(topic=topic, job=job, records=records, is_running=query["running"])
        for page in answers
        for job, query in page.get("queries", {}).items()
        for topic, records in query.get("lag", {}).items()
    ]

    archived = [
        value
        for page in answers
        if "queries" in page
        for name, value in page.get("counters", {}).items()
        if name.count(".") == 1 and name.endswith(".rows")
    ]
    published = [value for page in answers for name, value in page.get("counters", {}).items() if name in _PUBLISHED]
    failures = [
        FeedFailure(feed=name, state=feed["state"], reason=feed.get("reason", ""))
        for page in answers
        for name, feed in page.get("tickers", {}).items()
        if feed["state"] != "UP"
    ]
    recordings = [_recording_failure(one) for page in answers for one in page.get("failing_recordings", ())]
    market_lists = [
        FeedFailure(feed=exchange, state="NO MARKET LIST", reason=reason)
        for page in answers
        for exchange, reason in page.get("missing_market_lists", {}).items()
    ]

    def sum_counter(name: str) -> int | None:
        counters = (page.get("counters", {}) for page in answers if page.get("role", "leader") == "leader")
        values = [found[name] for found in counters if name in found]
        return sum(values) if values else None

    return SystemReport(
        processes=[_process(name, page) for name, page in pages.items()],
        exchanges=[_exchange_health(name, found) for name, found in sorted(feeds.items())],
        lag=sorted(lag, key=lambda one: (one.topic, one.job)),
        free_slots=sum_counter("slots.free"),
        busy_slots=sum_counter("jobs.running"),
        unfinished_requests=sum_counter("manager.jobs.unfinished"),
        queued_jobs=sum_counter("manager.jobs.queued"),
        messages=sum(published) if feeds else None,
        rows=sum(archived) if archived else None,
        failures=[*market_lists, *recordings, *failures][:_FAILURES_MAX],
        spark_ui=next((page["spark_ui"] for page in answers if "spark_ui" in page), None),
    )


def _recording_failure(failing: Mapping[str, Any]) -> FeedFailure:
    feed = f"{failing['ticker'] or failing['name']} {failing['kind']}".strip()
    return FeedFailure(feed=feed, state="RECORDING", reason=failing["reason"])


def _process(name: str, page: Mapping[str, Any] | None) -> ProcessHealth:
    if page is None:
        return ProcessHealth(name=name, title=part_title(name), health="no answer", role="", error="")
    error = "; ".join(
        f"{job}: {query['error']}" for job, query in page.get("queries", {}).items() if query.get("error")
    )
    health: _Health = "ready" if page.get("ready", True) and not error else "not ready"
    return ProcessHealth(name=name, title=part_title(name), health=health, role=page.get("role", ""), error=error)


def _exchange_health(name: str, feeds: list[Mapping[str, Any]]) -> ExchangeHealth:
    return ExchangeHealth(
        name=name,
        tickers=len(feeds),
        down=sum(feed["state"] != "UP" for feed in feeds),
        lagging=sum(feed["lagging"] for feed in feeds),
        open_gaps=sum(feed["open_gaps"] for feed in feeds),
        data_age_ms=max((feed["data_age_ms"] for feed in feeds), default=None),
        reasons=sorted({feed["reason"] for feed in feeds if feed.get("reason")}),
    )


async def _fetch_status_page(http: httpx.AsyncClient, url: str, headers: Mapping[str, str]) -> dict[str, Any] | None:
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            if (parts := urlsplit(url)).scheme != "tcp":
                return dict((await http.get(url, headers=headers)).raise_for_status().json())
            _, writer = await asyncio.open_connection(parts.hostname, parts.port)
            writer.close()
            return {}
    except OSError, ValueError, TypeError, httpx.HTTPError:
        return None
