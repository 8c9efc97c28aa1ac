"""Those who wait for a fetch hear why the exchange does not serve it."""

import asyncio

import pytest

from ingestors.simulation.faults import FaultKind, HttpFault
from ingestors.simulation.server import SimulatedExchange
from relay.model.ranges import Range
from relay.protocol.v1.work_pb2 import DataRequest
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.ingestors import bench, history_request

DAY = Range(1_704_067_200 * 10**9, 1_704_153_600 * 10**9)
PERPETUAL = "BTC/USDT:USDT.BINANCE"


def past_request(ticker, kind):
    request = history_request(ticker, DAY)
    request.type = DataRequest.PAST
    request.historical.kind = kind
    return request


def notices_of(request, fault):
    notices = []

    async def run():
        async with SimulatedExchange(faults=[fault], limits=GENEROUS) as server:
            used = bench("BINANCE", simulation_url=server.url)
            try:
                return await used.runner.run(request, lambda *_: None, notices.append)
            finally:
                await used.exchange.close()

    assert asyncio.run(run()).success
    return notices


@pytest.mark.parametrize(("kind", "status"), [(FaultKind.HTML, 503), (FaultKind.HTML, 400), (FaultKind.THROTTLED, 429)])
def test_a_failed_call_for_funding_is_named_until_the_exchange_answers(kind, status):
    fault = HttpFault(kind, path="*fundingRate", status=status, count=1)
    cost, failure, recovery = notices_of(past_request(PERPETUAL, "funding"), fault)
    assert failure.partition(": ")[0] in ("EXCHANGE_ERROR", "MAINTENANCE", "RATE_LIMITED")
    assert str(status) in failure
    assert recovery == cost


def test_a_failed_call_for_bars_is_named_too():
    fault = HttpFault(FaultKind.HTML, path="*klines", status=503, count=1)
    notices = notices_of(history_request("BTC/USDT.BINANCE", DAY, period_seconds=3_600), fault)
    assert [one for one in notices if one.startswith("MAINTENANCE: the exchange answered HTTP 503")]
    assert notices[-1] == ""


@pytest.mark.parametrize(
    ("ticker", "kind", "words"),
    [
        ("BTC/USDT.OKX", "tick", "it keeps three months of trades"),
        ("BTC/USDT:USDT.OKX", "funding", "three months of funding"),
    ],
)
def test_okxs_reason_for_dropped_rows_names_its_archive(monkeypatch, ticker, kind, words):
    async def no_rows(*_, **__):
        return []

    async def run():
        async with SimulatedExchange(limits=GENEROUS) as server:
            used = bench("OKX", simulation_url=server.url, public_data=())
            try:
                return await used.runner.run(past_request(ticker, kind), lambda *_: None)
            finally:
                await used.exchange.close()

    # The stand-in's API keeps all rows.
    monkeypatch.setattr("ingestors.exchanges.okx.fills.OkxFiller._trades_before", no_rows)
    monkeypatch.setattr("ingestors.exchanges.ccxt.funding.CcxtFunding.page", no_rows)
    reason = asyncio.run(run()).message
    assert words in reason
    assert reason.endswith("RELAY_INGESTOR_PUBLIC_DATA=okx-archive")
