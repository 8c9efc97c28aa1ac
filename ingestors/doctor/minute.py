"""Compares one minute of an exchange's trades with its candle."""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import reduce

from ingestors.doctor.findings import REPORT, FindingStatus, ok, warning, wrong
from ingestors.engine.values import EXACT, FetchedBar, Trade
from relay.model.candles.comparison import Bar, BarPair, ClosingTrade, TradeDetails, find_mismatches
from relay.model.candles.conventions import CandleConventions
from relay.model.ranges import Range
from relay.model.scaled import plain_text
from relay.model.times import format_ns

__all__ = ["compare_candle_with_trades"]

_FIELDS = ("open", "high", "low", "close", "volume")


def compare_candle_with_trades(
    span: Range, candle: FetchedBar, trades: Sequence[Trade], blocks: Container[str], conventions: CandleConventions
) -> FindingStatus:
    """Compare the exchange's candle of one minute with a bar built from its trades.

    The trades may be in any order. If the exchange aggregates fills, they must start one aggregation window
    (``conventions.aggregate_ns``) before the minute, since an aggregate can span two candles.

    ``blocks`` has the ids of block trades.
    """
    by_number = {int(one.trade_id): one for one in trades}
    ordered = [by_number[number] for number in sorted(by_number)]
    inside = [one for one in ordered if span.start_ns <= one.time_ns < span.end_ns]
    period_ns = span.end_ns - span.start_ns
    details = TradeDetails(
        without_blocks={span.start_ns: _trades_to_bar([one for one in inside if one.trade_id not in blocks])}
    )
    if conventions.aggregate_ns:
        before = [one for one in ordered if one.time_ns < span.start_ns]
        details.closing[span.start_ns - period_ns] = _closing_trades(before, conventions.aggregate_ns)
        details.closing[span.start_ns] = _closing_trades(inside, conventions.aggregate_ns)
    pair = BarPair(span.start_ns, _trades_to_bar(inside), {name: getattr(candle, name) for name in _FIELDS})
    minute = format_ns(span.start_ns)
    if not (found := find_mismatches([pair], period_ns, conventions, details)):
        return ok(f"{len(inside)} trades give the exchange's candle of {minute}")
    if not inside:
        return wrong(f"the candle of {minute} has a volume, but REST shows no trades")
    texts = (
        f"{name} is {plain_text(stated)} in the candle and {plain_text(made)} by trades"
        for _, name, made, stated in found
    )
    # The candle is still provisional, so a difference proves no fault yet.
    return warning(f"{minute}: {'; '.join(texts)}", f"if this repeats, {REPORT}")


def _trades_to_bar(trades: Sequence[Trade]) -> Bar | None:
    if not trades:
        return None
    prices = [one.price for one in trades]
    volume = reduce(EXACT.add, (one.amount for one in trades))
    return dict(zip(_FIELDS, (prices[0], max(prices), min(prices), prices[-1], volume), strict=True))


def _closing_trades(trades: Sequence[Trade], aggregate_ns: int) -> list[ClosingTrade]:
    last = (one for one in trades if one.time_ns >= trades[-1].time_ns - aggregate_ns)
    return [ClosingTrade(one.time_ns, one.price, one.amount, one.taker_buy) for one in last]
