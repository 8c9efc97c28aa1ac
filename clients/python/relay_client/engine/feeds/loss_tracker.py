"""Tracks a topic's losses: which replays to request, when to retry, and when to give up."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace

from relay.model.intervals import Interval
from relay.protocol.backoff import backoff_ns
from relay_client.engine.feeds.rules import FeedRules, RepairQuestion
from relay_client.engine.feeds.sequences import SequenceLedger
from relay_client.engine.feeds.trade_ids import TradeIds
from relay_client.values.feed_events import Loss, Repaired

__all__ = ["FeedCounters", "LossTracker"]

_PROBES_MAX = 3
_PROBE_LIMIT = 50
"""Of a probe's first page, which on a busy topic holds only what arrives live anyway."""
_HEARTBEATS_KEPT = 30
"""A cut is noticed within fewer heartbeats, with room to spare for clocks that differ."""
_HULL_MAX = 5_000
_END = 2**62


@dataclass(slots=True)
class FeedCounters:
    """Counts of the messages of a subscription's feeds.

    Attributes:
        received: new ones; ``repaired``, ``history`` and ``late`` are among them.
        repeated: dropped as known.
        repaired: came by a replay after a loss.
        history: came as history before the live ones.
        late: dropped, because they happened before the subscription or ``order="strict"`` had gone on without them.
        lost: reported lost and not come since.
    """

    received: int = 0
    repeated: int = 0
    repaired: int = 0
    history: int = 0
    late: int = 0
    lost: int = 0


@dataclass(slots=True)
class _Gap:
    """Something missing: sequences of an epoch, or trade ids (epoch 0). A probe only looks for a tail."""

    epoch: int
    first: int
    last: int
    renewed_ns: int
    due_ns: int
    ids: Interval | None = None
    is_probe: bool = False
    is_quiet: bool = False
    size: int = 0
    unseen: int = 0
    method: int = 0
    failures: int = 0
    unanswered: int = 0
    cursor: int = 0
    was_asked: bool = False
    reason: str = ""
    published_after_ns: int = 0
    open_after: int | None = None
    """The newest id before it, if no id bounds it from above."""

    @property
    def methods(self) -> tuple[str, ...]:
        if not self.epoch:
            return ("trade_id",)
        return ("sequence", "trade_id") if self.ids is not None and not self.is_probe else ("sequence",)


@dataclass(slots=True)
class _Asked:
    gaps: list[_Gap]
    left: int
    last: int


class LossTracker:
    """Losses of one topic, oldest first; one replay in flight at a time.

    A replay by sequences repairs whole runs of losses; what it does not bring is asked for by trade ids. A message may
    not have reached the log yet, so both are repeated with back-off for a bounded time. Only the records that arrive
    count, not an answer's status. Time without any answer, as while the manager restarts, has a longer bound.

    Args:
        ledger, ids: say what is still missing; ``ids`` of ticks only.
        counters: ``lost`` is kept here.
        out: events are appended.
    """

    def __init__(
        self,
        topic: str,
        *,
        rules: FeedRules,
        ledger: SequenceLedger,
        ids: TradeIds | None,
        counters: FeedCounters,
        out: list[object],
    ) -> None:
        self._topic = topic
        self._rules = rules
        self._ledger = ledger
        self._ids = ids
        self._counters = counters
        self._out = out
        self._gaps: list[_Gap] = []
        self._asked: _Asked | None = None
        self._heartbeats_ns: deque[int] = deque([0], maxlen=_HEARTBEATS_KEPT)
        self._is_unanswered = False
        self.is_away = False
        self.lost_ids: list[Interval] = []

    def __bool__(self) -> bool:
        return bool(self._gaps)

    def open_sequences(
        self,
        epoch: int,
        span: Interval,
        *,
        between: tuple[int | None, int | None],
        now_ns: int,
        is_quiet: bool = False,
        level_ns: int = 0,
    ) -> None:
        """Sequences of an epoch are missing, between the trades of two ids where known; a quiet one is not reported.

        ``level_ns`` is a time at which the publisher had no later trade than the first of the two.
        """
        before, after = between
        ids = (before + 1, after - 1) if before is not None and after is not None and after - before > 1 else None
        due_ns = now_ns + self._rules.settle_ns
        open_after = before if after is None else None
        gap = _Gap(epoch, *span, now_ns, due_ns, ids, is_quiet=is_quiet, open_after=open_after)
        # More stamps than ids mean backfill, which may have been published at any time.
        if ids is not None and _size([ids]) == _size([span]):
            gap.published_after_ns = level_ns
        self._add(gap)

    def open_ids(self, first: int, last: int, *, now_ns: int) -> None:
        """Trade ids are missing."""
        self._add(_Gap(0, first, last, now_ns, now_ns + self._rules.settle_ns, (first, last)))

    def on_heartbeat(self, published_ns: int) -> None:
        """Note a heartbeat of the topic's publisher. The last message may be days old; a probe need not go so far."""
        self._heartbeats_ns.append(published_ns)

    def probe(self, epoch: int, next_sequence: int, *, now_ns: int) -> None:
        """Check whether an epoch continued past the newest sequence, which only this reveals after a disconnect."""
        if self._rules.is_repairing and not any(h.is_probe and h.epoch == epoch for h in self._gaps):
            after_ns = min(self._heartbeats_ns)
            self._gaps.append(
                _Gap(epoch, next_sequence, _END, now_ns, now_ns, is_probe=True, published_after_ns=after_ns)
            )

    def end_probe(self, epoch: int) -> None:
        """Messages of an epoch arrive again, so stamps and heartbeats show what is missing."""
        if self._gaps:
            self._gaps = [gap for gap in self._gaps if not (gap.is_probe and gap.epoch == epoch)]

    def is_waiting_for(self, first: int, last: int) -> bool:
        """Return whether trade ids of a span are still being looked for."""
        return any(h.ids is not None and h.ids[0] <= last and h.ids[1] >= first for h in self._gaps)

    def next_question(self, now_ns: int) -> RepairQuestion | None:
        """Return the replay to ask for now; its answer, or failure, is awaited before the next one."""
        if self._asked is not None or self.is_away:
            return None
        due = [gap for gap in self._gaps if gap.due_ns <= now_ns]
        if not due:
            return None
        head = due[0]
        method = head.methods[head.method]
        first, last, gaps = self._span_of(head, method)
        if method == "sequence" and not head.is_probe and not head.cursor:
            gaps = self._run_of(head, due)
            last = max(gap.last for gap in gaps)
        for gap in gaps:
            if not gap.was_asked:
                # The time that it has waited for its turn does not count.
                gap.was_asked = True
                gap.renewed_ns = max(gap.renewed_ns, now_ns - self._rules.settle_ns)
        self._asked = _Asked(gaps, sum(map(self._left, gaps)), last)
        question = RepairQuestion(
            self._topic,
            method,
            max(first, head.cursor),
            last,
            epoch=head.epoch,
            published_after_ns=head.published_after_ns,
        )
        return replace(question, limit=_PROBE_LIMIT) if head.is_probe and not head.cursor else question

    def on_answer(self, next_from: int, now_ns: int) -> None:
        """Take note of an answer whose records have been taken already; ``next_from`` says where to go on."""
        asked = self._asked
        self._asked = None
        if asked is None:
            return
        if self._is_unanswered:
            self._is_unanswered = False
            for gap in self._gaps:
                gap.renewed_ns = now_ns
                gap.reason = ""
        has_progressed = sum(map(self._left, asked.gaps)) < asked.left
        for gap in asked.gaps:
            if has_progressed:
                gap.renewed_ns = now_ns
                gap.failures = 0
            if gap.cursor < next_from <= asked.last:
                gap.cursor = next_from
            else:
                self._end_method(gap, now_ns)
        self.sweep(now_ns)

    def on_failed(self, text: str, now_ns: int, *, is_final: bool) -> None:
        """Take note that a question was refused for good, or not answered in time."""
        asked = self._asked
        self._asked = None
        if asked is not None:
            self._is_unanswered = not is_final
            for gap in asked.gaps:
                gap.reason = text
                if is_final or (gap.is_probe and now_ns - gap.renewed_ns >= self._rules.outage_ns):
                    self._drop(gap)
                else:
                    gap.method = 0
                    gap.cursor = 0
                    gap.unanswered += 1
                    gap.due_ns = now_ns + self._backoff_ns(gap.unanswered)

    def on_resync(self, now_ns: int) -> None:
        """The relay is back: time without it does not count."""
        self.is_away = False
        for gap in self._gaps:
            gap.renewed_ns = now_ns
            gap.due_ns = now_ns
            gap.failures = 0

    def sweep(self, now_ns: int) -> None:
        """Close what has come, and report what has been looked for long enough."""
        repaired = 0
        patience_ns = self._rules.outage_ns if self._is_unanswered else self._rules.repair_ns
        for gap in list(self._gaps):
            if gap.is_probe or (self._asked is not None and gap in self._asked.gaps):
                continue
            if not self._left(gap):
                self._gaps.remove(gap)
                repaired += gap.size if gap.was_asked else 0
            elif not gap.was_asked:
                continue  # It waits for its turn.
            elif now_ns - gap.renewed_ns >= patience_ns and not self.is_away:
                self._drop(gap)
        if repaired:
            self._out.append(Repaired(self._topic, repaired))

    def _add(self, gap: _Gap) -> None:
        if self._ids is not None and gap.ids is not None:
            gap.unseen = self._ids.outstanding(*gap.ids)
        gap.size = self._left(gap)
        self._gaps.append(gap)
        if not self._rules.is_repairing:
            gap.reason = "repair is off"
            self._drop(gap)
        elif gap.size > self._rules.repair_max:
            gap.reason = f"more than {self._rules.repair_max} messages at once are not repaired"
            self._drop(gap)

    def _span_of(self, head: _Gap, method: str) -> tuple[int, int, list[_Gap]]:
        if method == "trade_id" and head.ids is not None:
            return (*head.ids, [head])
        stream = self._ledger.stream(head.epoch)
        first = stream.next if head.is_probe and stream is not None else head.first
        return first, head.last, [head]

    def _run_of(self, head: _Gap, due: Sequence[_Gap]) -> list[_Gap]:
        """Return the gaps that one replay can fill together with the oldest."""
        return [
            gap
            for gap in due
            if gap.epoch == head.epoch
            and not gap.is_probe
            and not gap.cursor
            and gap.methods[gap.method] == "sequence"
            and head.first <= gap.first
            and (gap is head or gap.last - head.first < _HULL_MAX)
        ]

    def _left(self, gap: _Gap) -> int:
        if gap.is_probe:
            return 0
        if gap.epoch:
            missing = self._ledger.missing(gap.epoch, gap.first, gap.last)
            return missing - self._received_from_other_publisher(gap, missing)
        return _size(self._ids.wanted(gap.first, gap.last)) if self._ids is not None else 0

    def _received_from_other_publisher(self, gap: _Gap, missing: int) -> int:
        """Return how many of a gap's trades have come under other stamps, as after a hand-over."""
        if self._ids is None or gap.ids is None:
            return 0
        came = gap.unseen - self._ids.outstanding(*gap.ids)
        return min(missing, max(0, came - (gap.last - gap.first + 1 - missing)))

    def _end_method(self, gap: _Gap, now_ns: int) -> None:
        gap.cursor = 0
        gap.method = (gap.method + 1) % len(gap.methods)
        if gap.method:
            gap.due_ns = now_ns
            return
        gap.failures += 1
        if gap.is_probe and gap.failures >= _PROBES_MAX and gap in self._gaps:
            self._gaps.remove(gap)
        gap.due_ns = now_ns + self._backoff_ns(gap.failures)

    def _backoff_ns(self, failures: int) -> int:
        return backoff_ns(self._rules.backoff_ns, failures - 1, max_ns=self._rules.backoff_max_ns)

    def _drop(self, gap: _Gap) -> None:
        """Give up: report what is left of a gap."""
        if gap in self._gaps:
            self._gaps.remove(gap)
        if gap.is_probe:
            return
        reason = gap.reason or "the log did not have it in time"
        if gap.epoch:
            left = self._left(gap)
            spans = self._ledger.give_up(gap.epoch, gap.first, gap.last, is_reported=not gap.is_quiet)
            known = self._ids.lost.count(*gap.ids) if self._ids is not None and gap.ids is not None else 0
            count = left - known
            self._mark_lost(gap, count)
            self._report(gap, count, spans, reason)
        elif self._ids is not None:
            spans = [s for w in self._ids.wanted(gap.first, gap.last) for s in self._ids.lost.absent(*w)]
            for span in spans:
                self._ids.lost.add_span(*span)
            self._report(gap, _size(spans), (), reason)
        if gap.ids is not None:
            self.lost_ids.append(gap.ids)

    def _mark_lost(self, gap: _Gap, count: int) -> None:
        """Where it is certain which trades the lost messages were, no other gap may report them again."""
        if self._ids is None or gap.ids is None or gap.is_quiet:
            return
        spans = [s for w in self._ids.wanted(*gap.ids) for s in self._ids.lost.absent(*w)]
        if _size(spans) <= count:
            for span in spans:
                self._ids.lost.add_span(*span)

    def _report(self, gap: _Gap, count: int, sequences: Sequence[Interval], reason: str) -> None:
        if count <= 0 or gap.is_quiet:
            return
        self._counters.lost += count
        named = self._named(gap, count)
        ids = (str(min(named)[0]), str(max(last for _, last in named))) if named else ("", "")
        span = (sequences[0][0], sequences[-1][1]) if sequences else (0, 0)
        self._out.append(Loss(self._topic, count, gap.epoch, *span, *ids, reason))

    def _named(self, gap: _Gap, count: int) -> list[Interval]:
        """Return spans that hold every trade for which lost messages may stand."""
        named = [] if gap.ids is None else [gap.ids]
        if self._ids is None or not gap.epoch:
            return named
        if gap.open_after is not None:
            newest = self._ids.newest or 0
            named += self._ids.wanted(gap.open_after + 1, newest if newest > gap.open_after else newest + count)
        # Stamps also count backfill, whose ids lie before those of the trades around the loss.
        if gap.ids is None or count > _size(self._ids.wanted(*gap.ids)):
            named += self._ids.unseen_backfill()
        return named


def _size(spans: Sequence[Interval]) -> int:
    return sum(last - first + 1 for first, last in spans)
