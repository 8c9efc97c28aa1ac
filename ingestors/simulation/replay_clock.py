"""The exchange's time while recordings are replayed live.

Without a live replay, the clock is fixed at the recordings' end, and REST serves them whole. With one, it starts at
their ``live_ns`` and advances only in an iteration of the socket loop or by a control request. So REST is never ahead
of the sockets, and a test can control the time.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from fractions import Fraction

from ingestors.released import add_aliases
from ingestors.simulation.replay import ReplayedMarket
from relay.errors import SettingsError

__all__ = ["LiveReplay", "ReplayClock", "ReplayPace", "parse_speed"]

_TRADES_PER_ITERATION = 500
_FASTEST = Fraction(1_000_000)
_SLOWEST = Fraction(1, 1_000)


class ReplayPace(StrEnum):
    """The replay speeds that are not a multiple of real time."""

    STEP = "step"
    """Only control calls move time."""
    MAX = "max"
    """As fast as the clients read. Time stands still while nobody is subscribed."""


@dataclass(frozen=True, slots=True)
class LiveReplay:
    """The settings for replaying recordings over the sockets.

    Attributes:
        speed: a factor of real time, or a pace.
        from_ns: the clock's start; by default the recordings' earliest ``live_ns``.
        waits: the clock does not start until a client subscribes. Ignored with ``step``.
    """

    speed: Fraction | ReplayPace = ReplayPace.MAX
    from_ns: int | None = None
    waits: bool = True


def parse_speed(text: str) -> Fraction | ReplayPace:
    """Return the speed that a text names: ``step``, ``max`` or a factor such as ``1``, ``0.5``, ``60``.

    Raises:
        SettingsError: the text is not a valid speed.
    """
    if text in (ReplayPace.STEP.value, ReplayPace.MAX.value):
        return ReplayPace(text)
    try:
        factor = Fraction(text)
    except (ValueError, ZeroDivisionError) as error:
        raise SettingsError(f"expected a speed of step, max or a factor such as 10, got {text!r}") from error
    if not _SLOWEST <= factor <= _FASTEST:
        raise SettingsError(f"expected a factor from 0.001 to 1000000, got {text}")
    return factor


class ReplayClock:
    """The clock; call it for the exchange's time in nanoseconds.

    Args:
        recordings: whose trades set the pace.
    """

    def __init__(self, recordings: Iterable[ReplayedMarket], replay: LiveReplay) -> None:
        recordings = tuple(recordings)
        self._times_ns = sorted(time_ns for recording in recordings for time_ns in recording.times_ns)
        self._end_ns = max(recording.end_ns for recording in recordings)
        live_ns = min(recording.live_ns for recording in recordings)
        self._now_ns = min(live_ns if replay.from_ns is None else replay.from_ns, self._end_ns)
        self._speed = replay.speed
        self._waits = replay.waits
        self._began: tuple[int, int] | None = None

    def __call__(self) -> int:
        """Return the exchange's time, nanoseconds."""
        return self._now_ns

    @property
    def is_at_end(self) -> bool:
        """Whether everything has been replayed."""
        return self._now_ns >= self._end_ns

    @property
    def is_running(self) -> bool:
        """Whether the clock advances by itself: the replay is neither finished nor in ``step`` mode."""
        return not self.is_at_end and self._speed != ReplayPace.STEP

    @property
    def trades_left(self) -> int:
        """The number of trades that have not been replayed yet."""
        return len(self._times_ns) - bisect_right(self._times_ns, self._now_ns)

    def set_speed(self, speed: Fraction | ReplayPace) -> None:
        """Change the speed, and stop waiting for a first subscriber."""
        self._speed = speed
        self._waits = False
        self._began = None

    def turn(self, *, wall_ns: int, is_subscribed: bool, is_backed_up: bool) -> None:
        """Advance by the speed factor, or at ``max`` past the next trades unless clients are absent or behind."""
        if not self.is_running or (self._waits and not is_subscribed):
            return
        self._waits = False
        if isinstance(self._speed, ReplayPace):
            if is_subscribed and not is_backed_up:
                self.advance_trades(_TRADES_PER_ITERATION)
            return
        if self._began is None:
            self._began = (wall_ns, self._now_ns)
        began_wall_ns, began_ns = self._began
        self.advance_to(began_ns + int((wall_ns - began_wall_ns) * self._speed))

    def advance_to(self, time_ns: int) -> None:
        """Move to a time, never back and never past the end."""
        self._now_ns = max(self._now_ns, min(time_ns, self._end_ns))

    def advance_trades(self, count: int) -> None:
        """Advance to the time of the ``count``-th next trade, or to the end if fewer are left."""
        place = bisect_right(self._times_ns, self._now_ns) + count - 1
        self.advance_to(self._times_ns[place] if place < len(self._times_ns) else self._end_ns)


add_aliases(globals())
