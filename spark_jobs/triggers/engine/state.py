"""The matcher's state as bytes.

::

    0        8         16        20
    +--------+---------+---------+---------- - -
    | magic  | length  | CRC-32  | JSON
    +--------+---------+---------+---------- - -
      MRCEP2\\n\\0   u64 LE    u32 LE    ``length`` bytes, which the checksum covers

The body is JSON, because scaled numbers can exceed 64 bits.
"""

from __future__ import annotations

import zlib
from functools import lru_cache

import msgspec
from google.protobuf.message import DecodeError

from relay.errors import StorageError
from relay.patterns.compile import compile_pattern
from relay.patterns.fields import PatternError
from relay.patterns.values import EXACT_DECIMALS, CompiledPattern, NOfM, RepeatCondition
from relay.protocol.v1 import trigger_pb2
from spark_jobs.bars.engine.trade_numbers import decode_numbers, encode_numbers
from spark_jobs.triggers.engine.bar_source import BarState
from spark_jobs.triggers.engine.derived import NOfMState, RepeatState
from spark_jobs.triggers.engine.run import SavedTriggerRun
from spark_jobs.triggers.engine.tick_source import TickState
from spark_jobs.triggers.engine.values import EndReason, TriggerDefinition
from spark_jobs.triggers.engine.windows import TickWindow

__all__ = ["MatcherState", "StateError", "compile_trigger", "decode_state", "encode_state"]

_MAGIC = b"MRCEP2\n\0"
_OLD_MAGICS = (b"MRCEP1\n\0",)
"""Older formats that are still read. Version 1 kept non-matching events in the triggers' queues, not in ``trail``."""
_PATTERNS_CACHED = 32_768
_HEAD_BYTES = len(_MAGIC) + 8 + 4


class StateError(StorageError):
    """A saved state cannot be restored."""


class MatcherState(msgspec.Struct, omit_defaults=True):
    """The saved state of a matcher.

    Attributes:
        ticks, bars: the state of each tick source and each bar source.
        runs: the state of each trigger, in the order in which the triggers were added.
        ended: triggers that are over, oldest first.
    """

    ticks: list[TickState]
    bars: list[BarState]
    runs: list[SavedTriggerRun]
    ended: list[tuple[str, EndReason]]


_DECODER = msgspec.json.Decoder(MatcherState, dec_hook=decode_numbers)


def encode_state(state: MatcherState) -> bytes:
    """Return a state as bytes."""
    body = msgspec.json.encode(state, enc_hook=encode_numbers)
    return _MAGIC + len(body).to_bytes(8, "little") + zlib.crc32(body).to_bytes(4, "little") + body


def decode_state(data: bytes) -> tuple[MatcherState, list[CompiledPattern]]:
    """Decode a saved state, and return it with the compiled pattern of each trigger.

    Raises:
        StateError: the data are truncated, damaged, of an unknown version, or inconsistent.
    """
    if data[: len(_MAGIC)] not in (_MAGIC, *_OLD_MAGICS):
        raise StateError(f"expected the state of triggers to begin with {_MAGIC!r}, got {data[: len(_MAGIC)]!r}")
    body = data[_HEAD_BYTES:]
    length = int.from_bytes(data[len(_MAGIC) : len(_MAGIC) + 8], "little")
    if len(data) < _HEAD_BYTES or len(body) != length:
        raise StateError(f"the state of triggers is cut short: expected {length} bytes after its head, got {len(body)}")
    if zlib.crc32(body).to_bytes(4, "little") != data[len(_MAGIC) + 8 : _HEAD_BYTES]:
        raise StateError("the state of triggers is damaged: its checksum does not fit")
    try:
        state = _DECODER.decode(body)
        patterns = [compile_trigger(run.trigger) for run in state.runs]
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise StateError(f"the state of triggers is not as this version writes it: {error}") from error
    except PatternError as error:
        raise StateError(f"a pattern of the state is refused by this version: {error}") from error
    _validate_state(state, patterns)
    return state, patterns


def compile_trigger(trigger: TriggerDefinition) -> CompiledPattern:
    """Return the pattern of a trigger.

    Raises:
        PatternError: the pattern is invalid.
    """
    return _compile_cached(trigger.pattern)


@lru_cache(_PATTERNS_CACHED)
def _compile_cached(serialized: bytes) -> CompiledPattern:
    """Compile a serialized pattern. It is cached, because an executor decodes a shard's state for every micro-batch."""
    pattern = trigger_pb2.Pattern()
    try:
        pattern.ParseFromString(serialized)
    except DecodeError as error:
        raise PatternError("pattern", f"expected a serialised Pattern: {error}") from error
    return compile_pattern(pattern)


def _validate_state(state: MatcherState, patterns: list[CompiledPattern]) -> None:
    sources = {(tick.ticker, 0) for tick in state.ticks} | {tuple(bar.source) for bar in state.bars}
    if len(sources) != len(state.ticks) + len(state.bars) or len({r.trigger.trigger_id for r in state.runs}) != len(
        state.runs
    ):
        raise StateError("the state of triggers names a source or a trigger twice")
    if not all(_is_valid_window(tick.window) for tick in state.ticks):
        raise StateError("the state of triggers holds a window whose parts do not fit each other")
    waiting = [(t.price_decimals, t.amount_decimals) for s in state.ticks for t in s.buffer.waiting.values()]
    waiting += [(b.price_decimals, b.volume_decimals) for s in state.bars for b in s.buffer.waiting.values()]
    if not all(0 <= d <= EXACT_DECIMALS for pair in waiting for d in pair):
        raise StateError("the state of triggers holds an event of an impossible scale")
    for run, pattern in zip(state.runs, patterns, strict=True):
        if not (set(pattern.sources) <= sources and _is_valid_run(run, pattern)):
            raise StateError(f"the state of trigger {run.trigger.trigger_id} does not fit its pattern")


def _is_valid_window(window: TickWindow) -> bool:
    for extremes in (window.lows, window.highs):
        if extremes is not None and not 0 <= extremes.head <= len(extremes.times) == len(extremes.values):
            return False
    kept = window.history
    return kept is None or 0 <= kept.head <= len(kept.times) == len(kept.prices) == len(kept.sums)


def _is_valid_run(run: SavedTriggerRun, pattern: CompiledPattern) -> bool:
    derived = [condition for condition in pattern.conditions if isinstance(condition, NOfM | RepeatCondition)]
    return (
        len(run.partials.places) == len(pattern.stages) + 1
        and all(partial.matched for place in run.partials.places for partial in place)
        and len(derived) == len(run.derived)
        and all(
            isinstance(state, NOfMState) and len(state.last_ns) == len(condition.members)
            if isinstance(condition, NOfM)
            else isinstance(state, RepeatState)
            for condition, state in zip(derived, run.derived, strict=True)
        )
        and all(
            0 <= signal < len(pattern.conditions) and not isinstance(pattern.conditions[signal], NOfM | RepeatCondition)
            for signal in run.fresh
        )
    )
