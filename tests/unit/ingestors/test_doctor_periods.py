"""The doctor's check of candle periods, at an exchange that omits the seconds without trades."""

import asyncio
from decimal import Decimal
from types import SimpleNamespace

import pytest

from ingestors.doctor.history import HistoryChecks
from ingestors.engine.values import BarsPage, FetchedBar
from relay.model.periods import MINUTE_NS, SECOND_NS, align_down_ns

NOW_NS = 1_750_000_020 * SECOND_NS + 30 * SECOND_NS
LAST_TRADE_NS = NOW_NS - 2 * MINUTE_NS


async def checked_periods(served):
    async def fetch_bars_page(_listing, wanted):
        start_ns = align_down_ns(LAST_TRADE_NS, wanted.period_seconds)
        is_served = wanted.period_seconds in served and wanted.window.start_ns <= start_ns < wanted.window.end_ns
        return BarsPage((FetchedBar(start_ns, *[Decimal(1)] * 5),) if is_served else ())

    capabilities = SimpleNamespace(native_periods=(1, 60), page_rows_max=200)
    adapter = SimpleNamespace(capabilities=capabilities, fetch_bars_page=fetch_bars_page)
    exchange = SimpleNamespace(adapter=adapter, settling=SimpleNamespace(bars_seconds=300))
    checks = HistoryChecks(exchange, None, now_ns=NOW_NS, clock=None)
    await checks.bars()
    return await checks.periods()


@pytest.mark.parametrize(("served", "text"), [((1, 60), "all 2 periods answer"), ((60,), "1 s is empty")])
def test_a_quiet_minute_is_not_taken_for_a_period_without_candles(served, text):
    assert text in asyncio.run(checked_periods(served))
