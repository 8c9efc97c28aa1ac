"""What Binance COIN-M and Binance.US do differently from the adapters that they reuse."""

import gzip
import json
from decimal import Decimal

import pytest

from ingestors.exchanges.binance.capture import unified
from ingestors.exchanges.binanceus.socket import BinanceUsTrades
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.engine.resumption import local_resumption
from ingestors.feeds.engine.values import BadMessage, Trades
from ingestors.settings import IngestorSettings
from ingestors.simulation.faults import FaultKind, HttpFault
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.venues import usual_unit
from relay.protocol.v1.work_pb2 import DataRequest, FeedCut, RealtimeParams
from tests.conformance.test_recorded_books import Read, Recording, path_of
from tests.integration.ingestors.test_usdm import MS, run_on_simulation
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import batches, bench, covered, history_request, markets, rows
from tests.support.feeds.live import listing

INVERSE = "BTC/USD:BTC.BINANCE"


def recorded_lines(recorded_data, name):
    return gzip.decompress(path_of(recorded_data, Recording(name)).read_bytes()).splitlines(keepends=True)


async def listings_from(answer, ticker, url_setting):
    """Return the markets of a ticker's segment, from a host that has only this answer."""
    name = ticker.rpartition(".")[2]
    async with stand_in(lambda _: answer) as server:
        exchange = bench(name, exchange={name.lower(): {url_setting: server.url}}).exchange
        try:
            return await exchange.of(ticker).markets.all()
        finally:
            await exchange.close()


def recorded_market_list(recorded_data, name):
    return json.loads(recorded_lines(recorded_data, name)[1].partition(b": ")[2])


@in_loop
async def test_the_real_contracts_have_the_same_sizes_and_tickers_with_and_without_their_list(recorded_data):
    answer = recorded_market_list(recorded_data, "binance-coinm-2021.gz")
    found = await listings_from(answer, INVERSE, "coinm_url")
    sizes = {one["symbol"]: one["contractSize"] for one in answer["symbols"]}
    assert {one.native_symbol: one.unit.size for one in found.values()} == sizes
    for one in found.values():
        assert (one.unit, one.ticker.symbol) == (usual_unit(one.ticker), unified(one.native_symbol, is_contract=True))
        assert (one.status.name, one.expires_ns is None) == ("ACTIVE", one.native_symbol.endswith("_PERP"))


def rebuilt(lines):
    messages = [json.loads(line.partition(b" ")[2]) for line in lines if b"depthUpdate" in line or b"bids" in line]
    [snapshot] = [one for one in messages if "lastUpdateId" in one]
    updates = [one["data"] for one in messages if "data" in one and one["data"]["u"] > snapshot["lastUpdateId"]]
    sides = []
    for side in ("bids", "asks"):
        changes = snapshot[side] + [level for one in updates for level in one[side[0]]]
        levels = {Decimal(price): Decimal(amount) for price, amount in changes}
        sides.append(sorted((level for level in levels.items() if level[1]), reverse=side == "bids"))
    return sides


@pytest.mark.parametrize(
    "days", [pytest.param((8,), marks=pytest.mark.ci), pytest.param((8, 9), marks=pytest.mark.release)]
)
def test_a_collectors_files_give_the_book_of_an_independent_rebuild(recorded_data, tmp_path, days):
    names = [f"binance-coinm-btcusd-2024080{day}.gz" for day in days]
    lines = [line for name in names for line in recorded_lines(recorded_data, name)]
    joined = tmp_path / "joined.gz"
    joined.write_bytes(b"".join((recorded_data / "width" / name).read_bytes() for name in names))
    assert Read(joined).final_book(INVERSE) == rebuilt(lines)


def test_daily_bars_of_more_than_200_days_count_contracts_and_their_dollars():
    span = Range(19_000 * DAY_NS, 19_210 * DAY_NS)
    [result], log = run_on_simulation([], history_request(INVERSE, span, period_seconds=86_400))
    assert (result.rows, covered(batches(log))) == (210, [span])
    assert all(Decimal(row.quote_volume) == 100 * Decimal(row.volume) for row in rows(batches(log)))


@pytest.mark.parametrize("status", [451, 418, 503])
def test_a_coin_margined_host_that_refuses_leaves_the_other_segments_listed(status):
    fault = HttpFault(FaultKind.ERROR, exchange="binance-coinm", status=status)
    [listed], log = run_on_simulation([fault], DataRequest(type=DataRequest.SYMBOLS, ticker="BINANCE", job_id="a"))
    assert listed.success
    assert "the segment coinm was left out" in listed.message
    assert {market.segment for market in markets(log)} == {"", "usdm"}


@pytest.mark.parametrize(
    ("keys", "is_listed"), [("", True), ("base_url", False), ("usdm_url", False), ("base_url coinm_url", True)]
)
def test_beside_another_host_coin_margined_contracts_need_their_own_url(keys, is_listed):
    settings = IngestorSettings(exchange={"binance": dict.fromkeys(keys.split(), "https://mirror.example")})
    assert definition_of("BINANCE").segments["coinm"].is_listed(settings.config_of("BINANCE")) is is_listed


@pytest.mark.ci
@in_loop
async def test_the_real_us_markets_have_the_tickers_that_ccxt_gave_them(recorded_data):
    client = pytest.importorskip("ccxt").binanceus()
    answer = recorded_market_list(recorded_data, "binance-us-2021.gz")
    for asset in client.commonCurrencies:
        answer["symbols"].append(answer["symbols"][0] | {"symbol": f"{asset}X", "baseAsset": asset, "quoteAsset": "X"})
    found = await listings_from(answer, "BTC/USD.BINANCEUS", "base_url")
    code = client.safe_currency_code
    names = {one["symbol"]: f"{code(one['baseAsset'])}/{code(one['quoteAsset'])}" for one in answer["symbols"]}
    assert {one.exchange_id: one.ticker.symbol for one in found.values()} == names


def us_events(*ids):
    protocol = BinanceUsTrades()
    protocol.subscribe([listing("BTC/USD.BINANCEUS", "BTCUSD")])
    trades = ({"e": "trade", "s": "BTCUSD", "t": one, "p": "5", "q": "2", "T": MS} for one in ids)
    return [event for one in trades for event in protocol.on_message(json.dumps({"data": one}).encode(), MS * 10**6)]


def test_us_trades_continue_the_local_numbers_of_a_feed_through_ccxt():
    cut = FeedCut(number=MS * 1_000, time=MS * 10**6, until=MS * 10**6, last=b"71 %d 500 200000 1" % (MS * 10**6))
    numbering = local_resumption(RealtimeParams(cut=cut), None)[1]
    numbered = [one for event in us_events(70, 71, 72) for one in numbering.on_live(event.trades)]
    assert [(one.number, one.exchange_id) for one in numbered] == [(cut.number + 1, "72")]


def test_a_skipped_us_trade_id_interrupts_the_feed_before_the_next_trade():
    events = us_events(70, 72, 73)
    assert list(map(type, events)) == [Trades, BadMessage, Trades, Trades]
    assert events[1].is_skipped, "it would be reported as a change of the channel"
