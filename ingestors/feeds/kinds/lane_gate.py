"""Switches a feed's message handling between its engine and its lane (decision 0070)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Self

from ingestors.feeds.lanes import Lane

__all__ = ["LaneGate"]


class LaneGate:
    """An open lane owns the feed's next number and stamp, so the engine may be changed only inside :meth:`closed`.

    Args:
        lane: None where the accelerator does not read these messages.
        open_lane: opens the lane at the engine's position, if possible; returns whether it is open.
        drain: updates the engine with the lane's messages since the last call; returns whether there were any.
        on_drained: called if the lane had handled messages when it was closed.

    Attributes:
        opened: the lane while it is open.
    """

    def __init__(
        self,
        lane: Lane | None,
        *,
        open_lane: Callable[[Lane], bool],
        drain: Callable[[Lane], bool],
        on_drained: Callable[[], None],
    ) -> None:
        self.lane = lane
        self._open_lane = open_lane
        self._drain = drain
        self._on_drained = on_drained
        self.opened: Lane | None = None
        self._depth = 0

    def closed(self) -> Self:
        """Return a context in which the engine is up to date, and in charge of the next message. It may be nested."""
        return self

    def collect(self) -> bool:
        """Update the engine without closing the lane. Return whether the lane had handled any messages."""
        return self.opened is not None and self._drain(self.opened)

    def __enter__(self) -> None:
        if (lane := self.opened) is not None:
            if self._drain(lane):
                self._on_drained()
            lane.native.close(lane.symbol)
            self.opened = None
        self._depth += 1

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self._depth -= 1
        if self.lane is not None and not self._depth and error_type is None and self._open_lane(self.lane):
            self.opened = self.lane
