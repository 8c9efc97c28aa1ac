"""Describes a trigger's pattern in one line of text, even if a newer version wrote the pattern."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from relay.model.periods import format_period
from relay.patterns.series import FUNDING_SPREAD
from relay.protocol.v1 import trigger_pb2

__all__ = ["pattern_text"]

_Step = trigger_pb2.PatternStep
_Bar = trigger_pb2.BarCondition
_Cross = trigger_pb2.ThresholdCondition

_CONTIGUITY_WORDS: Mapping[int, str] = {
    _Step.FOLLOWED_BY: "then",
    _Step.NEXT: "then next",
    _Step.NOT_FOLLOWED_BY: "then not",
    _Step.NOT_NEXT: "then not next",
}
_CROSSES: Mapping[int, str] = {_Cross.UP: "crosses above", _Cross.DOWN: "crosses below", _Cross.EITHER: "crosses"}
_MOVES: Mapping[int, str] = {_Cross.UP: "rises", _Cross.DOWN: "falls", _Cross.EITHER: "moves"}
_SIGNS: Mapping[int, str] = {
    _Bar.LESS: "<",
    _Bar.LESS_OR_EQUAL: "<=",
    _Bar.EQUAL: "=",
    _Bar.NOT_EQUAL: "!=",
    _Bar.GREATER_OR_EQUAL: ">=",
    _Bar.GREATER: ">",
}
_FIELDS: Mapping[int, str] = {number: name.lower() for name, number in _Bar.Field.items()}


def pattern_text(pattern: trigger_pb2.Pattern) -> str:
    """Return a pattern in words, such as ``X crosses above 50, then Y falls 2.5 % in 10m within 5m``."""
    text = ""
    for index, step in enumerate(pattern.steps):
        joined = f", {_enum_label(_CONTIGUITY_WORDS, step.contiguity)} " if index else ""
        text += (
            joined + _format_condition(step) + (f" within {_format_duration(step.within_ms)}" if step.within_ms else "")
        )
    if pattern.within_ms:
        text += f"; all within {_format_duration(pattern.within_ms)}"
    if pattern.after_match == trigger_pb2.Pattern.SKIP_PAST_LAST_EVENT:
        text += "; a match ends those that run"
    return text


def _format_condition(step: trigger_pb2.PatternStep | trigger_pb2.PatternCondition) -> str:
    kind = str(step.WhichOneof("condition"))
    return _KINDS[kind](getattr(step, kind)) if kind in _KINDS else "a condition of a newer version"


def _format_threshold(threshold: trigger_pb2.ThresholdCondition) -> str:
    return f"{threshold.ticker} {_enum_label(_CROSSES, threshold.direction)} {threshold.price}"


def _format_series_condition(series: trigger_pb2.SeriesCondition) -> str:
    crossing = f"{_enum_label(_CROSSES, series.direction)} {series.level}"
    if series.series == FUNDING_SPREAD:
        markets = ", ".join([series.ticker, *series.other_tickers])
        return f"{series.series} for {_format_duration(series.funding_period_ms)} {crossing} among {markets}"
    return f"{series.ticker} {series.series} {crossing}"


def _format_move(move: trigger_pb2.MoveCondition) -> str:
    first = " from its first price" if move.reference == trigger_pb2.MoveCondition.FIRST else ""
    window = _format_duration(move.window_ms)
    return f"{move.ticker} {_enum_label(_MOVES, move.direction)} {move.percent} % in {window}{first}"


def _format_volume_condition(volume: trigger_pb2.VolumeCondition) -> str:
    span = format_period(volume.period_seconds) if volume.period_seconds else _format_duration(volume.window_ms)
    kind = "bars" if volume.period_seconds else "windows"
    return f"{volume.ticker} {span} volume above {volume.multiple} x the mean of {volume.count} {kind} before"


def _format_bar_condition(bar: trigger_pb2.BarCondition) -> str:
    reported = [
        f"{_enum_label(_FIELDS, c.left)} {_enum_label(_SIGNS, c.operator)} "
        f"{_enum_label(_FIELDS, c.field) if c.WhichOneof('right') == 'field' else c.number}"
        for c in bar.comparisons
    ]
    return f"{bar.ticker} {format_period(bar.period_seconds)} bar with {' and '.join(reported)}"


def _format_silence(silence: trigger_pb2.SilenceCondition) -> str:
    return f"{silence.ticker} silent for {_format_duration(silence.duration_ms)}"


def _format_n_of_m(members: trigger_pb2.NOfMCondition) -> str:
    window = _format_duration(members.window_ms)
    return f"{members.n} of ({'; '.join(map(_format_condition, members.conditions))}) in {window}"


def _format_repeat(repeat: trigger_pb2.RepeatCondition) -> str:
    of_last = f" of the last {repeat.of_events}" if repeat.of_events else ""
    in_last = f" in {_format_duration(repeat.window_ms)}" if repeat.window_ms else ""
    return f"{repeat.n} times ({_format_condition(repeat.condition)}){of_last}{in_last}"


def _enum_label(names: Mapping[int, str], number: int) -> str:
    return names.get(number, f"?{number}")


def _format_duration(milliseconds: int) -> str:
    seconds, rest = divmod(milliseconds, 1_000)
    return f"{milliseconds}ms" if rest else format_period(seconds)


_KINDS: Mapping[str, Callable[[Any], str]] = {
    "threshold": _format_threshold,
    "series": _format_series_condition,
    "move": _format_move,
    "volume": _format_volume_condition,
    "bar": _format_bar_condition,
    "silence": _format_silence,
    "n_of_m": _format_n_of_m,
    "repeat": _format_repeat,
}
