"""Programs that expect ccxt's units get them. ccxt's own parsers give the expected values."""

from datetime import UTC, datetime
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.model.contracts import AmountUnit
from relay.model.kinds.registry import QUOTE
from relay_client import Quote
from relay_client.ccxt.patch import Attachment
from relay_client.export.layouts import freqtrade_rows

ccxt = pytest.importorskip("ccxt")
T0_MS = 1_750_003_200_000


def attached(name, symbol, size, answer):
    exchange, is_inverse = getattr(ccxt, name)(), symbol.endswith(":BTC")
    market = {"id": "X", "symbol": symbol, "base": "BTC", "quote": "USD", "type": "swap", "spot": False, "swap": True}
    market |= {"contract": True, "inverse": is_inverse, "linear": not is_inverse, "contractSize": size}
    exchange.set_markets([exchange.safe_market_structure(market)])
    Attachment(exchange, lambda _: {"result": answer}, is_simulated=True).install()
    return exchange, exchange.market(symbol)


def test_okxs_candles_count_the_base_asset():
    exchange, market = attached("okx", "BTC/USDT:USDT", 0.01, [[T0_MS, 9.0, 9.0, 9.0, 9.0, 35.0]])
    sent = [str(T0_MS), "9", "9", "9", "9", "35", "0.35", "3.15", "1"]
    assert exchange.fetch_ohlcv(market["symbol"]) == [exchange.parse_ohlcv(sent, market)]


@pytest.mark.parametrize(("symbol", "size"), [("BTC/USD:BTC", 10), ("BTC/USDC:USDC", 0.001)])
def test_deribits_cost_does_not_depend_on_the_contract_size(symbol, size):
    exchange, market = attached("deribit", symbol, size, [[T0_MS, "1", "buy", "50000", "20"]])
    [trade] = exchange.fetch_trades(symbol)
    assert trade["cost"] == exchange.parse_trade({"price": "50000", "amount": "20"}, market)["cost"]


@pytest.mark.parametrize("call", ["fetch_ohlcv", "fetch_funding_rate_history"])
def test_what_the_relay_has_in_another_unit_is_asked_of_the_exchange(call):
    exchange, market = attached("deribit", "BTC/USD:BTC", 10, [])
    with pytest.raises(ccxt.NotSupported, match="never contacted"):
        getattr(exchange, call)(market["symbol"])


def test_freqtrades_bars_count_the_base_asset():
    numbers = {name: pa.array([35], pa.decimal128(38, 18)) for name in ("open", "high", "low", "close", "volume")}
    bars = pa.record_batch({"start": [datetime(2025, 1, 1, tzinfo=UTC)], **numbers})
    assert freqtrade_rows(bars, AmountUnit(Decimal("0.01")))["volume"].to_pylist() == [0.35]
    with pytest.raises(SettingsError, match="inverse"):
        freqtrade_rows(bars, AmountUnit(Decimal(100), is_inverse=True))


def test_freqtrades_trades_count_the_base_asset():
    numbers = {"price": 50_000, "amount": 3, "quote_amount": 1_500}
    columns = {name: pa.array([number], pa.decimal128(38, 18)) for name, number in numbers.items()}
    trades = pa.record_batch({"time_ns": [0], "trade_number": [1], "taker_buy": [True], **columns})
    [row] = freqtrade_rows(trades, AmountUnit(Decimal("0.01"))).to_pylist()
    assert (row["amount"], row["cost"]) == (0.03, 1_500)
    with pytest.raises(SettingsError, match="inverse"):
        freqtrade_rows(trades, AmountUnit(Decimal(100), is_inverse=True))


@pytest.mark.parametrize(
    ("ticker", "unit", "text"),
    [
        ("BTC/USDT:USDT.OKX", AmountUnit(Decimal("0.01")), "0.01 BTC"),
        ("BTC/USD:BTC-260327.OKX", AmountUnit(Decimal(100), is_inverse=True), "100 USD"),
    ],
)
def test_a_quote_names_the_unit_of_its_amounts(ticker, unit, text):
    assert str(unit.named(ticker)) == text
    assert Quote(QUOTE, QUOTE.message(ticker=ticker, amount_unit=text)).amount_unit == unit
    assert Quote(QUOTE, QUOTE.message(ticker=ticker)).amount_unit is None
    assert str(Quote(QUOTE, QUOTE.message(ticker="BTC/USDT.OKX")).amount_unit) == "1 BTC"
