"""Delays a busy replacement connection's reads to just behind the old connection (decision 0088).

Both connections deliver each message, but the accelerator's lanes do not accept messages from the replacement. If the
old connection delivers a message first, the lanes recognize the replacement's copy as a duplicate, and Python need not
parse it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from relay.protocol.deadlines import READ_DELAY_NS

__all__ = ["DelayedReads", "WaitingRead"]

_UNDELAYED_MESSAGES = 200
"""The number of first messages that are not delayed. They are cheap, so a quiet connection never waits."""


class WaitingRead(NamedTuple):
    """The messages of one read, and its time by the wall clock and by the monotonic one."""

    messages: list[bytes]
    received_ns: int
    read_ns: int


class DelayedReads:
    """The queue of one replacement connection's delayed reads."""

    def __init__(self) -> None:
        self._reads: deque[WaitingRead] = deque()
        self._messages = 0

    def keeps(self, read: WaitingRead) -> bool:
        """Return whether a read has to wait, and keep it if so."""
        self._messages += len(read.messages)
        if is_busy := self._messages > _UNDELAYED_MESSAGES:
            self._reads.append(read)
        return is_busy

    def due(self, processed_ns: int) -> Iterator[WaitingRead]:
        """Pop the reads whose delay is over. Other connections are processed up to ``processed_ns`` (monotonic)."""
        while self._reads and self._reads[0].read_ns + READ_DELAY_NS <= processed_ns:
            yield self._reads.popleft()
