"""An exchange's 24 h statistics: rows as adapters read them, and the log records made of them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from decimal import ROUND_HALF_EVEN, Context, Decimal, localcontext

from ingestors.engine.markets.usd_rates import DerivedRate, usd_rates, usd_volume
from ingestors.fetch.engine.batches import BatchLimits
from relay.model.scaled import plain_text
from relay.model.tickers import Ticker
from relay.protocol.v1 import market_pb2

__all__ = ["DayStatistics", "StatisticsPage", "statistics_records"]

_ROUNDING = Context(prec=130, rounding=ROUND_HALF_EVEN)
_PERCENT_STEP = Decimal("0.001")
_WHOLE_DIGITS_MAX = 20
_PART_NUMBERS_BYTES = 16
"""The bytes reserved for a record's part index and count, which are set last."""


@dataclass(frozen=True, slots=True)
class DayStatistics:
    """One market's last 24 hours. What the exchange does not send is None, never zero.

    Attributes:
        time_ns: end of the 24 hours; when the exchange answered, where it names no time.
        last: price of the last trade.
        change_percent: the price change in percent; None to derive it from open and last.
        volume: the volume in the base asset.
        quote_volume: the volume in the quote asset.
        is_estimate: the exchange calls its quote volume approximate.
    """

    ticker: Ticker
    time_ns: int
    last: Decimal | None = None
    change_percent: Decimal | None = None
    quote_volume: Decimal | None = None
    bid: Decimal | None = None
    ask: Decimal | None = None
    open: Decimal | None = None
    high: Decimal | None = None
    low: Decimal | None = None
    volume: Decimal | None = None
    trades: int | None = None
    is_estimate: bool = False


@dataclass(frozen=True, slots=True)
class StatisticsPage:
    """One answer; ``bad_count`` rows of it could not be read, or are of markets that are not listed."""

    rows: tuple[DayStatistics, ...]
    bad_count: int = 0


def statistics_records(
    exchange: str, rows: Iterable[DayStatistics], *, generated_at_ns: int, limits: BatchLimits
) -> list[market_pb2.Ticker24h]:
    """Return the log records of an exchange's statistics: every row is in exactly one of them.

    Args:
        exchange: upper-case name.
        rows: one for each market. If a ticker is repeated, the later row wins.
        generated_at_ns: when the exchange answered. All records carry this time, which identifies them as one set.
        limits: a record holds no more rows and no more bytes.

    Returns:
        Parts 0 … n - 1, rows ascending by ticker; at least one. The rates are in part 0.
    """
    by_ticker = {str(row.ticker): row for row in rows}
    ordered = [by_ticker[ticker] for ticker in sorted(by_ticker)]
    rates = usd_rates(ordered, known_at_ns=generated_at_ns)
    head = market_pb2.Ticker24h(exchange_id=exchange, generated_at=generated_at_ns)
    first = market_pb2.Ticker24h()
    first.CopyFrom(head)
    first.rates.extend(_to_rate_message(rates[currency]) for currency in sorted(rates))
    parts = [first]
    size = first.ByteSize() + _PART_NUMBERS_BYTES
    for row in ordered:
        message = _to_ticker_stats_message(row, rates.get(row.ticker.quote))
        added = message.ByteSize()
        added += (2 if row.ticker.settle else 1) + (1 if added < 128 else 2 if added < 16_384 else 3)
        part = parts[-1]
        is_full = len(part.tickers) + len(part.contracts) >= limits.rows_max or size + added > limits.bytes_max
        if is_full and (part.tickers or part.contracts or part.rates):
            part = market_pb2.Ticker24h()
            part.CopyFrom(head)
            parts.append(part)
            size = part.ByteSize() + _PART_NUMBERS_BYTES
        (part.contracts if row.ticker.settle else part.tickers).append(message)
        size += added
    for index, part in enumerate(parts):
        part.part_index = index
        part.part_count = len(parts)
    return parts


def _to_ticker_stats_message(row: DayStatistics, rate: DerivedRate | None) -> market_pb2.TickerStats:
    message = market_pb2.TickerStats(
        ticker=str(row.ticker),
        exchange_id=row.ticker.exchange,
        base_asset=row.ticker.base,
        quote_asset=row.ticker.quote,
        last_price=_format_optional_decimal(row.last),
        price_change_pct=_format_optional_decimal(_change_percent(row)),
        quote_volume_24h=_format_optional_decimal(row.quote_volume),
        timestamp=row.time_ns,
        num_trades=row.trades,
    )
    for name in ("bid", "ask", "open", "high", "low", "volume"):
        number: Decimal | None = getattr(row, name)
        if number is not None:
            setattr(message, name, plain_text(number))
    quote_volume = _estimated_quote_volume(row) if row.quote_volume is None else row.quote_volume
    if quote_volume is not None and rate is not None:
        message.std_quote_volume = plain_text(usd_volume(quote_volume, rate))
        message.is_estimate = row.is_estimate or row.quote_volume is None
    return message


def _estimated_quote_volume(row: DayStatistics) -> Decimal | None:
    """Return the volume at the mean of open, high, low and last, as far as they were sent."""
    prices = [price for price in (row.open, row.high, row.low, row.last) if price is not None and price > 0]
    if row.volume is None or not prices:
        return None
    with localcontext(_ROUNDING):
        estimate = row.volume * sum(prices) / len(prices)
    return estimate if estimate.adjusted() < _WHOLE_DIGITS_MAX else None


def _change_percent(row: DayStatistics) -> Decimal | None:
    """Return the change as sent, else from open to last, rounded half to even to 3 decimals.

    Return None if the change must be computed but a price is missing, or the result is too large for the tables.
    """
    if row.change_percent is not None or row.open is None or row.last is None or row.open <= 0:
        return row.change_percent
    change = _ROUNDING.divide(_ROUNDING.multiply(_ROUNDING.subtract(row.last, row.open), Decimal(100)), row.open)
    return change.quantize(_PERCENT_STEP, context=_ROUNDING) if change.adjusted() < _WHOLE_DIGITS_MAX else None


def _to_rate_message(rate: DerivedRate) -> market_pb2.QuoteCurrencyRate:
    return market_pb2.QuoteCurrencyRate(
        currency=rate.currency,
        usd_rate=plain_text(rate.rate),
        source_ticker=",".join(rate.path),
        timestamp=rate.time_ns,
    )


def _format_optional_decimal(number: Decimal | None) -> str:
    return "" if number is None else plain_text(number)
