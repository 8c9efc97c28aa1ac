"""A folder that has recorded an exchange through ccxt goes on when the exchange gets an adapter."""

from urllib.parse import urlsplit

import pytest

from ingestors.engine.markets.names import StoredName
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.market_list import make_ticker
from ingestors.exchanges.registry import definition_of
from ingestors.exchanges.settings import ExchangeConfig
from ingestors.exchanges.trade_parsing import Scale, make_unnumbered
from ingestors.feeds.engine.local_numbers import InterruptionCoverage
from ingestors.feeds.engine.resumption import local_resumption
from ingestors.simulation.server import SimulatedExchange
from relay.model.exchanges import EXCHANGES
from relay.protocol.v1.work_pb2 import FeedCut, RealtimeParams
from tests.support.exchanges.ccxt_names import RENAMED_LATER
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import bench
from tests.support.feeds.live import listing

ADAPTERS_OF_0_5 = {"BINANCE", "KRAKEN", "COINBASE", "OKX", "BYBIT", "DERIBIT", "HYPERLIQUID"}
UPGRADED = [
    name for name in EXCHANGES if name not in ADAPTERS_OF_0_5 and issubclass(definition_of(name).settings, CcxtSettings)
]
MILLISECOND = 1_700_000_000_123_000_000
LAST_NUMBER = 1_700_000_000_000_042


def config_of(name, **table):
    return ExchangeConfig(name, definition_of(name).settings.model_validate(table))


@pytest.mark.parametrize("name", UPGRADED)
def test_a_table_of_settings_keeps_its_meaning(name):
    limits = {"page_rows": 50, "retention_days": {"1m": 3}, "depth_bars": 700}
    config = config_of(name, base_url="https://mirror.example/", socket_url="wss://mirror.example", **limits)
    assert config.own.with_known().model_dump(include=set(limits)) == limits
    rest_keys = [key for key in type(config.own).model_fields if key.endswith("trades_url")]
    assert all(config.url(key) == "https://mirror.example" for key in rest_keys)
    # A path in the default would be lost where the setting has only scheme and host.
    assert urlsplit(config_of(name).url("socket_url")).path == ""
    assert config_of(name, socket_url="").url("socket_url") == config_of(name).url("socket_url")


def test_a_rest_url_that_is_set_takes_precedence_over_base_url():
    config = config_of("BYBIT", base_url="https://one.example", trades_url="https://two.example")
    assert config.url("trades_url") == "https://two.example"


@pytest.mark.ci
@pytest.mark.parametrize("name", UPGRADED)
@in_loop
async def test_spot_markets_keep_ccxts_names_of_assets_and_their_stored_tickers(name):
    async with SimulatedExchange() as server:
        exchange = bench(name, simulation_url=server.url).exchange
        try:
            spot = [one for one in (await exchange.markets.all()).values() if not one.ticker.settle]
            if not spot:
                pytest.skip("only spot markets came through ccxt")
            exchange.add_stored_names([StoredName(f"OLD/NAME.{name}", spot[0].exchange_id)])
            assert (await exchange.markets.find(f"OLD/NAME.{name}")).socket_symbol == spot[0].socket_symbol
        finally:
            await exchange.close()
    if isinstance(exchange.adapter, OwnMarketsAdapter):
        for own, usual in exchange.adapter.client.commonCurrencies.items():
            if own in RENAMED_LATER.get(name, ()):
                assert own not in exchange.adapter.assets
            elif (ticker := make_ticker(usual, "USDT", name)) is not None:
                assert make_ticker(exchange.adapter.assets.get(own, own), "USDT", name) == ticker


def trade(trade_id, microseconds):
    scale = Scale.of(listing("BTC/USDT.EXAMPLE", "BTCUSDT"))
    time_ns = MILLISECOND + 1_000 * microseconds
    return make_unnumbered(scale, trade_id, time_ns, price="5", amount="2", taker_buy=True, received_ns=time_ns)


TRADES = [trade("70", 200), trade("75", 700), trade("77", 900), trade("81", 5_000)]


def after_ccxt(*ids, **options):
    """Return the numbering after a cut as release 0.5.0 writes it."""
    last = "\n".join(f"{one} {MILLISECOND} 500 200 1" for one in ids).encode()
    cut = FeedCut(number=LAST_NUMBER, time=MILLISECOND, until=MILLISECOND, last=last)
    return local_resumption(RealtimeParams(cut=cut), None, **options)[1]


@pytest.mark.parametrize("first", range(len(TRADES)))
def test_the_numbers_continue_with_each_trade_once_wherever_the_adapters_stream_begins(first):
    numbering = after_ccxt("70", "75")
    numbered = numbering.on_live(TRADES[first:])
    if numbering.is_holding:
        assert numbering.interruption_coverage(TRADES) is InterruptionCoverage.COMPLETE
        numbered = [one for part in numbering.resume(TRADES) for one in part]
    assert [(one.number - LAST_NUMBER, one.exchange_id) for one in numbered] == [(1, "77"), (2, "81")]


def test_after_trades_without_ids_a_new_run_begins_beyond_their_last_millisecond():
    numbering = after_ccxt("#0", "#1")
    assert numbering.on_live(TRADES) == []
    [first] = numbering.restart()
    assert (first.exchange_id, first.number > LAST_NUMBER + 1) == ("81", True)


def test_a_feed_that_stays_with_ccxt_keeps_the_whole_ids():
    assert after_ccxt("75", has_composite_ids=True).last_ids[-1] == f"75 {MILLISECOND} 500 200 1"


def test_known_limits_are_still_found_by_the_name_of_an_exchange():
    settings = CcxtSettings(page_rows=50).with_known("GATE")
    assert (settings.page_rows, settings.depth_bars) == (50, 10_000)
    assert CcxtSettings().with_known("WHITEBIT").page_rows is None
