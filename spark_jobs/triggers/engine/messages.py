"""Converts the matcher's values to wire messages."""

from __future__ import annotations

from relay.model.scaled import from_scaled, plain_text
from relay.patterns.series import split_series
from relay.protocol.v1 import trigger_pb2
from spark_jobs.triggers.engine.values import EventKind, MatchedStep, TriggerMatch

__all__ = ["event_message"]


def event_message(match: TriggerMatch) -> trigger_pb2.CEPTriggerEvent:
    """Return the unstamped trigger event of a match."""
    return trigger_pb2.CEPTriggerEvent(
        trigger_id=match.trigger_id,
        fired_at=match.fired_at_ns,
        ticker=split_series(match.matched[-1].item.ticker)[0],
        matched=[_matched_message(matched) for matched in match.matched],
        match_id=match.match_id,
        is_late=match.is_late,
    )


def _matched_message(matched: MatchedStep) -> trigger_pb2.MatchedEvent:
    step, item = matched
    ticker, series = split_series(item.ticker)
    message = trigger_pb2.MatchedEvent(step=step, timestamp=item.time_ns, ticker=ticker, series=series or None)
    if item.kind == EventKind.TICK and not series:
        message.trade_id = str(item.number)
    elif item.kind == EventKind.BAR:
        message.period_seconds = item.number
    if item.price is not None:
        message.price = plain_text(from_scaled(item.price, item.price_decimals))
    if item.volume is not None and not series:
        message.volume = plain_text(from_scaled(item.volume, item.volume_decimals))
    return message
