"""Decides whether a silence of a captured connection is a hole, in which messages were lost, or a quiet market.

A capture has no pings, and does not mark where its recorder lost messages. A silence is a hole if it is long, or if a
numbered stream skips across it. That stream's next message may come late, so the messages after a silence are queued
until the decision is made.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass

from ingestors.feeds.engine.messages.silence import NO_SILENCE, SILENCE_NS, RecordedSilence
from relay.model.kinds.form import forms_of
from relay.model.kinds.registry import KINDS
from relay.model.periods import SECOND_NS

__all__ = ["CaptureHoles"]

_SILENCE_MIN_NS = SECOND_NS
_DECISION_DELAY_NS = 5 * SECOND_NS
"""How long after a silence a skipped sequence number can still classify the silence as a hole."""
_SKIPPED_REASON = "silences in which numbered messages are missing, stored as gaps"


@dataclass(slots=True)
class _Silence:
    end_ns: int
    reason: str = ""
    """Why the silence is a hole; empty if nothing shows that."""


class CaptureHoles:
    """Classifies the silences of one captured connection as holes or as a quiet market.

    Args:
        on_hole: is called with the reason, between the queued calls from before the hole and those from after it.

    Attributes:
        last_silence: the latest silence that was long enough for the following messages to be a delayed backlog.
    """

    def __init__(self, on_hole: Callable[[str], None]) -> None:
        self._on_hole = on_hole
        self._waiting: deque[_Silence | Callable[[], None]] = deque()
        self._streams: dict[Hashable, tuple[int, int]] = {}
        self._kinds: set[str] = set()
        self._frame_ns = 0
        self.last_silence = NO_SILENCE

    def on_frame(self, received_ns: int) -> int:
        """Record a message's time of receipt, and return how long the connection was silent before it."""
        self._run_deferred_work(self._frame_ns - _DECISION_DELAY_NS)
        silence_ns = received_ns - self._frame_ns if self._frame_ns else 0
        self._frame_ns = received_ns
        if silence_ns > _SILENCE_MIN_NS:
            self._waiting.append(_Silence(received_ns, self._reason_if_too_long(silence_ns)))
        if silence_ns > SILENCE_NS:
            self.last_silence = RecordedSilence(received_ns)
        return silence_ns

    def register_data_kind(self, kind: str) -> None:
        """Record that the connection carries a data kind, so that its file formats' silence limit applies."""
        self._kinds.add(kind)

    def on_sequence_number(self, stream: Hashable, *, previous: int, number: int) -> None:
        """Record a message's sequence number. If ``previous`` was not seen, the intervening silences are holes."""
        last, heard_ns = self._streams.get(stream, (previous, 0))
        self._streams[stream] = max(last, number), self._frame_ns
        if previous <= last:
            return
        for one in self._waiting:
            if isinstance(one, _Silence) and one.end_ns > heard_ns:
                one.reason = one.reason or _SKIPPED_REASON

    def in_turn(self, work: Callable[[], None]) -> None:
        """Call ``work`` now, or queue it if an earlier silence is still undecided."""
        if self._waiting:
            self._waiting.append(work)
        else:
            work()

    def end(self) -> None:
        """Make all queued calls, because the connection has ended."""
        self._run_deferred_work(2**63)

    def _reason_if_too_long(self, silence_ns: int) -> str:
        limits_ns = (form.silence_ns for kind in self._kinds for form in forms_of(KINDS[kind]))
        limit_ns = min(filter(None, limits_ns), default=silence_ns)
        return f"silences of over {limit_ns // SECOND_NS} s, stored as gaps" if silence_ns > limit_ns else ""

    def _run_deferred_work(self, judged_ns: int) -> None:
        while self._waiting:
            first = self._waiting[0]
            if isinstance(first, _Silence) and first.end_ns > judged_ns:
                return
            self._waiting.popleft()
            if not isinstance(first, _Silence):
                first()
            elif first.reason:
                self._on_hole(first.reason)
