"""How long a step of the page takes within a stored day, beside the SDK's ``book(at=…)``. Part of ``web``."""

from __future__ import annotations

import statistics
import time
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import numpy as np
import pyarrow as pa

from benchmarks.feeds.book_exchange import RECORDING, book_cycle
from benchmarks.feeds.book_peers import TICKER
from benchmarks.feeds.books import delta_texts, store_book
from benchmarks.report import Report
from benchmarks.tables.research import invented_quotes
from benchmarks.trades import START_NS, invented
from relay.model.kinds.registry import QUOTE, TICK
from relay.model.times import format_ns
from relay.tables import TableSettings
from relay.tables.store.bulk import BulkWriter
from relay_client import Client
from tests.support.web import chromium

if TYPE_CHECKING:
    from playwright.sync_api import Page

__all__ = ["measure_steps", "store_day"]

_HOUR_NS = 3_600 * 10**9
_HOURLY = {"book": 36_000, "tick": 110_000, "quote": 405_000}
"""The rates of Binance's recording of BTC/USDT."""
_PLACES = 5
_STEPS = 8
_ALLOWANCE_S = 0.1
_STEP = """async () => {
    const { player } = await import("/static/markets.js");
    const began = performance.now();
    await player.step(1);
    await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
    const { at, book, quote, trades } = player.moment;
    return [(performance.now() - began) / 1000, at, book.value.bids[0][0], Boolean(quote.value && trades.rows.length)];
}"""
"""From the call until the browser has painted."""


def store_day(folder: Path, hours: int) -> TableSettings:
    """Store a market's book, trades and quotes. As on Binance spot, the quotes have only their time of receipt."""
    book, deltas = book_cycle(3_000)
    where = store_book(folder, book, delta_texts(deltas, hours * _HOURLY["book"] + 1))
    writer = BulkWriter(where)
    for kind, rows_of in ((TICK, _trades), (QUOTE, _quotes)):
        view = writer.view(kind.storage.table, TICKER)
        writer.commit(view, [file for hour in range(hours) for file in view.write(rows_of(hour))])
    return where


def _trades(hour: int) -> pa.Table:
    count = _HOURLY["tick"]
    rows = invented(TICKER, count, first=1 + hour * count, start_ns=START_NS + hour * _HOUR_NS, span_ns=_HOUR_NS)
    rows = _replaced(rows, "received_ns", rows["time_ns"].to_numpy() + 3 * 10**6)
    return _replaced(rows, "log_partition", np.zeros(count))


def _quotes(hour: int) -> pa.Table:
    rows = invented_quotes(TICKER, hour, _HOURLY["quote"], span_ns=_HOUR_NS)
    return _replaced(rows, "received_ns", rows["time_ns"].to_numpy())


def _replaced(rows: pa.Table, name: str, values: np.ndarray) -> pa.Table:
    field = rows.schema.field(name)
    return rows.set_column(rows.schema.get_field_index(name), field, pa.array(values).cast(field.type))


def measure_steps(report: Report, client: Client, port: int, hours: int) -> None:
    """Step by seconds at some places of the day. After each step, the SDK reads the book of the same time."""
    report.notes["book deltas"] = RECORDING.name if RECORDING.exists() else "invented"
    timings: list[tuple[float, float]] = []
    with chromium() as browser:
        page = browser.new_page(base_url=f"http://127.0.0.1:{port}", viewport={"width": 1440, "height": 900})
        # The scripted manager knows of no triggers.
        page.route("**/api/firings*", lambda route: route.fulfill(json=[]))
        for place in range(1, _PLACES + 1):
            at_ns = START_NS + hours * _HOUR_NS * place // (_PLACES + 1) + place * 47 * 10**9
            page.goto("/markets?" + urlencode({"ticker": TICKER, "at": format_ns(at_ns), "period": "1s"}))
            page.locator("#strip .stored").wait_for(timeout=120_000)
            page.locator("#ladder .spread").wait_for(timeout=120_000)
            timings += [_timed_step(page, client) for _ in range(_STEPS)]
    steps, books = zip(*timings, strict=True)
    step = statistics.median(steps)
    book = statistics.median(books)
    report.add(
        f"a step within {hours} stored hours", page_ms=step * 1e3, slowest_ms=max(steps) * 1e3, book_ms=book * 1e3
    )
    report.ratio("step_to_twice_book_at_plus_100_ms", step / (2 * book + _ALLOWANCE_S), goal_max=1)


def _timed_step(page: Page, client: Client) -> tuple[float, float]:
    step_s, at, best_bid, has_the_rest = page.evaluate(_STEP)
    began = time.perf_counter()
    book = client.book(TICKER, at=at, depth=100)
    book_s = time.perf_counter() - began
    if float(best_bid) != float(book.bids[0].price) or not has_the_rest:
        raise RuntimeError(f"expected a quote, trades and the SDK's {book} on the page, got the bid {best_bid}")
    return step_s, book_s
