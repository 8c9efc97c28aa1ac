"""Provisional bars, refresh and repair through the whole platform, where Binance's bars settle in 8 s."""

import pytest

from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

TICKER = "BTC/USDT.BINANCE"


def test_the_platform_corrects_provisional_bars_by_itself(platform):
    platform.wait_ready()
    platform.simulation("/control/faults", {"kind": "lagging", "path": "/api/v3/klines", "delay_ms": 4_000})
    try:
        with platform.client() as client:

            def young():
                found = client.history(TICKER, last="30s", period="1s")
                return found.query if any(request.provisional for request in found.requests) else None

            span = wait_until(young, what="a fetch within the settling time", deadline_s=240).wanted
            lake = platform.lake()
            wait_until(lambda: lake.coverage(TICKER, 1, within=span) == [span], what="the refetch", deadline_s=240)
            again = client.history(TICKER, start=span.start_ns, end=span.end_ns, unit="ns", period="1s", refresh=True)
    finally:
        platform.simulation("/control/faults", method="DELETE")
    assert (len(again), again.rows_changed, again.provisional, len(again.requests)) == (30, 0, (), 1)
