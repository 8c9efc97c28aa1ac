"""Tracks a topic's losses: which repairs to request, when to retry, and when to give up."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace

from relay.model.intervals import Interval
from relay.protocol.backoff import backoff_ns
from relay_client.engine.feeds.rules import FeedRules, RepairRequest
from relay_client.engine.feeds.sequences import SequenceLedger
from relay_client.engine.feeds.trade_ids import TradeIds
from relay_client.values.feed_events import Loss, Repaired

__all__ = ["FeedCounters", "LossTracker"]

_PROBES_MAX = 3
_PROBE_LIMIT = 50
"""The size of the first page of a check for lost latest messages.

It is small, since on a busy topic it holds only messages that arrive live anyway.
"""
_HEARTBEATS_KEPT = 30
"""How many heartbeat times are kept as starting points for searching the log for lost messages.

The oldest must predate a disconnect that has only just been noticed, even with some clock skew.
"""
_REQUEST_SPAN_MAX = 5_000
_OPEN_END = 2**62


@dataclass(slots=True)
class FeedCounters:
    """Counts of the messages of a subscription's feeds.

    Attributes:
        received: new ones; ``repaired``, ``history`` and ``late`` are among them.
        repeated: dropped as duplicates.
        repaired: recovered from the event log after a loss.
        history: came as history before the live ones.
        late: dropped, because they happened before the subscription or ``order="strict"`` had skipped them.
        lost: reported as lost and not received since.
    """

    received: int = 0
    repeated: int = 0
    repaired: int = 0
    history: int = 0
    late: int = 0
    lost: int = 0


@dataclass(slots=True)
class _Gap:
    """A missing range of sequence numbers of an epoch, or of trade ids if ``epoch`` is 0.

    With ``is_probe`` no loss is known; the log is only checked for messages after the last one received.
    """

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
    """The last trade id before the missing range, if the id after it is unknown."""

    @property
    def methods(self) -> tuple[str, ...]:
        if not self.epoch:
            return ("trade_id",)
        return ("sequence", "trade_id") if self.ids is not None and not self.is_probe else ("sequence",)


@dataclass(slots=True)
class _RequestInFlight:
    gaps: list[_Gap]
    left: int
    last: int


class LossTracker:
    """Losses of one topic, oldest first, with one repair request in flight at a time.

    A request by sequence numbers repairs many losses at once; what it does not return is requested by trade ids. A
    message may not have reached the log yet, so both are retried with back-off for a limited time. Success is judged by
    the records received, not by an answer's status. The limit is longer while no answer arrives, as when the manager
    restarts.

    Args:
        ledger, ids: track the missing sequence numbers and, for ticks, the missing trade ids.
        counters: ``lost`` is kept here.
        out: the list that events are appended to.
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
        self._asked: _RequestInFlight | None = None
        self._heartbeats_ns: deque[int] = deque([0], maxlen=_HEARTBEATS_KEPT)
        self._is_unanswered = False
        self.is_away = False
        self.lost_ids: list[Interval] = []

    def __bool__(self) -> bool:
        return bool(self._gaps)

    def start_sequence_repair(
        self,
        epoch: int,
        span: Interval,
        *,
        between: tuple[int | None, int | None],
        now_ns: int,
        is_quiet: bool = False,
        in_sync_ns: int = 0,
    ) -> None:
        """Start repairing missing sequence numbers of an epoch; with ``is_quiet``, without reporting it.

        ``between`` has the trade ids before and after the loss, where known. ``in_sync_ns`` is a time at which the
        trade before the loss was still the publisher's latest.
        """
        before, after = between
        ids = (before + 1, after - 1) if before is not None and after is not None and after - before > 1 else None
        due_ns = now_ns + self._rules.settle_ns
        open_after = before if after is None else None
        gap = _Gap(epoch, *span, now_ns, due_ns, ids, is_quiet=is_quiet, open_after=open_after)
        # Limit the search of the log by time only if as many messages as trade ids are missing. Additional messages are
        # backfill, which may have been published at any time.
        if ids is not None and _total_span_length([ids]) == _total_span_length([span]):
            gap.published_after_ns = in_sync_ns
        self._add(gap)

    def start_trade_id_repair(self, first: int, last: int, *, now_ns: int) -> None:
        """Start repairing a range of missing trade ids."""
        self._add(_Gap(0, first, last, now_ns, now_ns + self._rules.settle_ns, (first, last)))

    def on_heartbeat(self, published_ns: int) -> None:
        """Record a heartbeat's time, which limits the search of the log; the last message may be days old."""
        self._heartbeats_ns.append(published_ns)

    def probe(self, epoch: int, next_sequence: int, *, now_ns: int) -> None:
        """Check the log for messages after the last one received.

        After a disconnect, only this reveals their loss.
        """
        if self._rules.is_repairing and not any(h.is_probe and h.epoch == epoch for h in self._gaps):
            after_ns = min(self._heartbeats_ns)
            self._gaps.append(
                _Gap(epoch, next_sequence, _OPEN_END, now_ns, now_ns, is_probe=True, published_after_ns=after_ns)
            )

    def end_probe(self, epoch: int) -> None:
        """Cancel the check for lost latest messages, since the epoch's stamps or heartbeats now reveal any loss."""
        if self._gaps:
            self._gaps = [gap for gap in self._gaps if not (gap.is_probe and gap.epoch == epoch)]

    def is_waiting_for(self, first: int, last: int) -> bool:
        """Return whether any trade id from first to last is still being repaired."""
        return any(h.ids is not None and h.ids[0] <= last and h.ids[1] >= first for h in self._gaps)

    def next_request(self, now_ns: int) -> RepairRequest | None:
        """Return the repair request to send now, if any. Only one is in flight at a time."""
        if self._asked is not None or self.is_away:
            return None
        due = [gap for gap in self._gaps if gap.due_ns <= now_ns]
        if not due:
            return None
        head = due[0]
        method = head.methods[head.method]
        first, last, gaps = self._repair_range(head, method)
        if method == "sequence" and not head.is_probe and not head.cursor:
            gaps = self._gaps_to_combine(head, due)
            last = max(gap.last for gap in gaps)
        for gap in gaps:
            if not gap.was_asked:
                # Start the repair's timeout at its first request, not counting the time queued behind others.
                gap.was_asked = True
                gap.renewed_ns = max(gap.renewed_ns, now_ns - self._rules.settle_ns)
        self._asked = _RequestInFlight(gaps, sum(map(self._missing_count, gaps)), last)
        request = RepairRequest(
            self._topic,
            method,
            max(first, head.cursor),
            last,
            epoch=head.epoch,
            published_after_ns=head.published_after_ns,
        )
        return replace(request, limit=_PROBE_LIMIT) if head.is_probe and not head.cursor else request

    def on_answer(self, next_from: int, now_ns: int) -> None:
        """Update the repairs after an answer's records were delivered. ``next_from`` is the start of its next page."""
        asked = self._asked
        self._asked = None
        if asked is None:
            return
        if self._is_unanswered:
            self._is_unanswered = False
            for gap in self._gaps:
                gap.renewed_ns = now_ns
                gap.reason = ""
        has_progressed = sum(map(self._missing_count, asked.gaps)) < asked.left
        for gap in asked.gaps:
            if has_progressed:
                gap.renewed_ns = now_ns
                gap.failures = 0
            if gap.cursor < next_from <= asked.last:
                gap.cursor = next_from
            else:
                self._try_next_method(gap, now_ns)
        self.sweep(now_ns)

    def on_failed(self, text: str, now_ns: int, *, is_final: bool) -> None:
        """Retry a repair request that timed out, or report the loss if it was refused permanently."""
        asked = self._asked
        self._asked = None
        if asked is not None:
            self._is_unanswered = not is_final
            for gap in asked.gaps:
                gap.reason = text
                if is_final or (gap.is_probe and now_ns - gap.renewed_ns >= self._rules.outage_timeout_ns):
                    self._abandon(gap)
                else:
                    gap.method = 0
                    gap.cursor = 0
                    gap.unanswered += 1
                    gap.due_ns = now_ns + self._backoff_ns(gap.unanswered)

    def on_resync(self, now_ns: int) -> None:
        """Resume repairs after a reconnect and restart their timeouts, so that the outage does not use them up."""
        self.is_away = False
        for gap in self._gaps:
            gap.renewed_ns = now_ns
            gap.due_ns = now_ns
            gap.failures = 0

    def sweep(self, now_ns: int) -> None:
        """Finish the losses that are fully repaired, and report those whose repair has timed out."""
        repaired = 0
        timeout_ns = self._rules.outage_timeout_ns if self._is_unanswered else self._rules.repair_ns
        for gap in list(self._gaps):
            if gap.is_probe or (self._asked is not None and gap in self._asked.gaps):
                continue
            if not self._missing_count(gap):
                self._gaps.remove(gap)
                repaired += gap.size if gap.was_asked else 0
            elif not gap.was_asked:
                continue  # still queued behind other losses
            elif now_ns - gap.renewed_ns >= timeout_ns and not self.is_away:
                self._abandon(gap)
        if repaired:
            self._out.append(Repaired(self._topic, repaired))

    def _add(self, gap: _Gap) -> None:
        if self._ids is not None and gap.ids is not None:
            gap.unseen = self._ids.outstanding(*gap.ids)
        gap.size = self._missing_count(gap)
        self._gaps.append(gap)
        if not self._rules.is_repairing:
            gap.reason = "repair is off"
            self._abandon(gap)
        elif gap.size > self._rules.repair_max:
            gap.reason = f"more than {self._rules.repair_max} messages at once are not repaired"
            self._abandon(gap)

    def _repair_range(self, head: _Gap, method: str) -> tuple[int, int, list[_Gap]]:
        if method == "trade_id" and head.ids is not None:
            return (*head.ids, [head])
        stream = self._ledger.stream(head.epoch)
        first = stream.next if head.is_probe and stream is not None else head.first
        return first, head.last, [head]

    def _gaps_to_combine(self, head: _Gap, due: Sequence[_Gap]) -> list[_Gap]:
        """Return the losses that one request can repair together with the oldest."""
        return [
            gap
            for gap in due
            if gap.epoch == head.epoch
            and not gap.is_probe
            and not gap.cursor
            and gap.methods[gap.method] == "sequence"
            and head.first <= gap.first
            and (gap is head or gap.last - head.first < _REQUEST_SPAN_MAX)
        ]

    def _missing_count(self, gap: _Gap) -> int:
        if gap.is_probe:
            return 0
        if gap.epoch:
            missing = self._ledger.missing(gap.epoch, gap.first, gap.last)
            return missing - self._received_from_other_publisher(gap, missing)
        return _total_span_length(self._ids.missing(gap.first, gap.last)) if self._ids is not None else 0

    def _received_from_other_publisher(self, gap: _Gap, missing: int) -> int:
        """Return how many of the missed trades another ingestor has delivered, as after a handover."""
        if self._ids is None or gap.ids is None:
            return 0
        came = gap.unseen - self._ids.outstanding(*gap.ids)
        return min(missing, max(0, came - (gap.last - gap.first + 1 - missing)))

    def _try_next_method(self, gap: _Gap, now_ns: int) -> None:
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

    def _abandon(self, gap: _Gap) -> None:
        """Abandon a repair, and report the messages that are still missing as a ``Loss``."""
        if gap in self._gaps:
            self._gaps.remove(gap)
        if gap.is_probe:
            return
        reason = gap.reason or "the log did not have it in time"
        if gap.epoch:
            left = self._missing_count(gap)
            spans = self._ledger.give_up(gap.epoch, gap.first, gap.last, is_reported=not gap.is_quiet)
            known = self._ids.lost.count(*gap.ids) if self._ids is not None and gap.ids is not None else 0
            count = left - known
            self._mark_lost(gap, count)
            self._report_loss(gap, count, spans, reason)
        elif self._ids is not None:
            spans = [s for w in self._ids.missing(gap.first, gap.last) for s in self._ids.lost.absent(*w)]
            for span in spans:
                self._ids.lost.add_span(*span)
            self._report_loss(gap, _total_span_length(spans), (), reason)
        if gap.ids is not None:
            self.lost_ids.append(gap.ids)

    def _mark_lost(self, gap: _Gap, count: int) -> None:
        """Record the lost messages' trade ids, if they are certain, so that they are not reported twice."""
        if self._ids is None or gap.ids is None or gap.is_quiet:
            return
        spans = [s for w in self._ids.missing(*gap.ids) for s in self._ids.lost.absent(*w)]
        if _total_span_length(spans) <= count:
            for span in spans:
                self._ids.lost.add_span(*span)

    def _report_loss(self, gap: _Gap, count: int, sequences: Sequence[Interval], reason: str) -> None:
        if count <= 0 or gap.is_quiet:
            return
        self._counters.lost += count
        named = self._possibly_lost_ids(gap, count)
        ids = (str(min(named)[0]), str(max(last for _, last in named))) if named else ("", "")
        span = (sequences[0][0], sequences[-1][1]) if sequences else (0, 0)
        self._out.append(Loss(self._topic, count, gap.epoch, *span, *ids, reason))

    def _possibly_lost_ids(self, gap: _Gap, count: int) -> list[Interval]:
        """Return ranges of trade ids that include every trade that the lost messages may have carried."""
        named = [] if gap.ids is None else [gap.ids]
        if self._ids is None or not gap.epoch:
            return named
        if gap.open_after is not None:
            newest = self._ids.newest or 0
            named += self._ids.missing(gap.open_after + 1, newest if newest > gap.open_after else newest + count)
        # A lost message may also have been backfill, whose ids are lower than those of the trades around the loss.
        if gap.ids is None or count > _total_span_length(self._ids.missing(*gap.ids)):
            named += self._ids.unseen_backfill()
        return named


def _total_span_length(spans: Sequence[Interval]) -> int:
    return sum(last - first + 1 for first, last in spans)
