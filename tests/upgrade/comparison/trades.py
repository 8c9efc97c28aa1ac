"""Compares trades, and the liquidations among them."""

from collections.abc import Iterator
from decimal import Decimal

from ingestors.exchanges.bybit.stand_in.texts import trade_id
from ingestors.simulation.candle_conventions import is_block
from relay.model.periods import MILLISECOND_NS
from relay.model.ranges import Range
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series
from tests.upgrade.comparison.rows import Row, compare_rows, spans_of
from tests.upgrade.comparison.truth import Truth
from tests.upgrade.markets import is_perpetual

_OKX_CONTRACT = Decimal("0.01")
_VALUES = ("price", "amount", "quote_amount", "taker_buy")


def compare_trades(series: Series, stored: list[dict], truth: Truth, claim: Claim) -> None:
    key = "exchange_trade_id" if truth.exchange == "BYBIT" else "trade_number"
    rows = [Row(one[key], one["time_ns"], (*(one[name] for name in _VALUES), bool(one["is_block"]))) for one in stored]
    spans = spans_of((row.time_ns for row in rows), claim)
    compare_rows(series, rows, (row for span in spans for row in true_trades(truth, span)), claim)


def true_trades(truth: Truth, span: Range) -> Iterator[Row]:
    is_bybit = truth.exchange == "BYBIT"
    has_microseconds = truth.exchange in ("BINANCE", "KRAKEN") and not is_perpetual(truth.ticker)
    unit_ns = 1_000 if has_microseconds else MILLISECOND_NS
    size = _OKX_CONTRACT if truth.exchange == "OKX" and is_perpetual(truth.ticker) else 1
    for trade in truth.trades(span):
        key = trade_id(truth.listing, trade.trade_id) if is_bybit else trade.trade_id
        price = truth.price(trade.price_units)
        amount = truth.amount(trade.size_units)
        values = price, amount, price * amount * size, trade.taker_buy, is_bybit and is_block(truth.listing, trade)
        yield Row(key, trade.time_ns // unit_ns * unit_ns, values)


def compare_liquidations(series: Series, stored: list[dict], truth: Truth, claim: Claim) -> None:
    rows = [_liquidation(one["time_ns"], one["price"], one["amount"], one["position_side"]) for one in stored]
    every = 10 if truth.exchange == "BINANCE" else 20
    true = [
        _liquidation(
            trade.time_ns // MILLISECOND_NS * MILLISECOND_NS,
            truth.price(trade.price_units),
            truth.amount(trade.size_units),
            "short" if trade.taker_buy else "long",
        )
        for span in spans_of((row.time_ns for row in rows), claim)
        for trade in truth.trades(span)
        if trade.trade_id % every == 0
    ]
    compare_rows(series, rows, true, claim)


def _liquidation(time_ns: int, *values: object) -> Row:
    """It has no id, so all of it is the key."""
    return Row((time_ns, *values), time_ns, ())
