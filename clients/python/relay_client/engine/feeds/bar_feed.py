"""The feed of a ticker's bars. It delivers each revision of a final bar once, and repairs losses.

Running bars are not stored, because the next one includes everything that a lost one had.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sequence

from relay.protocol.v1 import market_pb2
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.rules import RepairRequest
from relay_client.engine.feeds.sequences import ArrivalOrder, SequenceLedger
from relay_client.engine.feeds.time_repair import TimeRepair
from relay_client.values.feed_events import Loss, Repaired

__all__ = ["BarFeed"]

_SEEN_MAX = 10_000
"""For how many final bars the last revision is remembered, to drop duplicates."""
_REPAIR_MARGIN_NS = 120_000_000_000
"""How much earlier than a loss its repair starts, to allow for clock differences and delays."""


class BarFeed:
    """State of one ``{ticker}|ohlc:{seconds}`` topic of one subscription.

    Args:
        topic: the full wire topic.
        is_repairing: ask the log for what was lost; else it is only reported.
        out: the list that events are appended to.
        deliver: called with each message that is new.
    """

    def __init__(
        self,
        topic: str,
        *,
        is_repairing: bool,
        out: list[object],
        counters: FeedCounters,
        deliver: Callable[[market_pb2.OHLC], None],
    ) -> None:
        self.topic = topic
        self._is_repairing = is_repairing
        self._out = out
        self._counters = counters
        self._deliver = deliver
        self._ledger = SequenceLedger()
        self._repair = TimeRepair(topic)
        self._seen: OrderedDict[int, int] = OrderedDict()
        self._since_ns = 0
        self._first_start_ns: int | None = None
        self._missing_count = self._repaired_count = 0

    @property
    def is_busy(self) -> bool:
        """Whether a repair is pending."""
        return self._repair.is_busy

    def take(self, message: market_pb2.OHLC, now_ns: int) -> None:
        """Deliver a published bar if it is new. A sequence jump or a new publisher starts a repair."""
        epoch = message.stamp.publisher_epoch
        sequence = message.stamp.topic_sequence
        if epoch:
            before = self._ledger.current
            known = self._ledger.stream(epoch)
            first = known.next if known is not None else 0
            arrival = self._ledger.take(epoch, sequence)
            if arrival is ArrivalOrder.REPEAT:
                self._counters.repeated += 1
                return
            # Repair from the earlier of the two publication times, since the publisher's clock may have been set back.
            published_ns = message.stamp.published_at
            since_ns = min(self._since_ns or published_ns, published_ns)
            if arrival is ArrivalOrder.JUMP:
                self._on_loss(sequence - first, since_ns, now_ns)
            elif arrival is ArrivalOrder.NEW_EPOCH and before is not None:
                self._on_loss(0, since_ns, now_ns)
            self._since_ns = published_ns
        self._first_start_ns = min(message.timestamp, self._first_start_ns or message.timestamp)
        if not self._is_new(message):
            self._counters.repeated += 1
            return
        self._deliver(message)

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Resume repairs once the subscription is confirmed. After a disconnect, fetch the bars published meanwhile."""
        self._repair.on_subscribed()
        if was_interrupted and self._since_ns:
            self._on_loss(0, self._since_ns, now_ns)

    def on_relay_away(self) -> None:
        """Pause repairs while the gateway is unreachable."""
        self._repair.on_relay_away()

    def next_request(self, now_ns: int) -> RepairRequest | None:
        """Return the repair request to send now, if any."""
        return self._repair.next_request(now_ns)

    def on_records(
        self, request: RepairRequest, messages: Sequence[market_pb2.OHLC], next_from: int, now_ns: int
    ) -> None:
        """Deliver the new final bars that a repair has returned. Their stamps are ignored."""
        for message in messages:
            # Skip bars that start before the subscription's first bar, since they were not lost.
            if message.timestamp >= (self._first_start_ns or 0) and self._is_new(message):
                self._counters.repaired += 1
                self._repaired_count += 1
                self._deliver(message)
        if self._repair.on_answer(request, next_from, now_ns):
            if self._repaired_count:
                self._out.append(Repaired(self.topic, self._repaired_count))
            self._missing_count = self._repaired_count = 0

    def on_failed(self, request: RepairRequest, text: str, now_ns: int, *, is_final: bool) -> None:
        """Retry a repair request that timed out, or report the loss if it was refused."""
        if self._repair.on_failed(request, now_ns, is_final=is_final):
            self._report_loss(text)

    def on_timer(self, now_ns: int) -> None:
        """Do nothing: this feed has no timeouts apart from those of its repair requests."""

    def _on_loss(self, count: int, since_ns: int, now_ns: int) -> None:
        self._missing_count += count
        if self._is_repairing:
            self._repair.schedule_repair_from(max(0, since_ns - _REPAIR_MARGIN_NS), now_ns)
        else:
            self._report_loss("repair is off")

    def _report_loss(self, text: str) -> None:
        """Emit a ``Loss``. Its count includes running bars, and is 0 (unknown) after a disconnect."""
        self._counters.lost += self._missing_count
        self._out.append(Loss(self.topic, self._missing_count, 0, 0, 0, "", "", text))
        self._missing_count = 0

    def _is_new(self, message: market_pb2.OHLC) -> bool:
        """Return whether a bar is newer than the last final revision with its start time.

        Remember it if it is final.
        """
        reported = self._seen.get(message.timestamp)
        if reported is not None and message.revision <= reported:
            return False
        if message.is_final:
            self._seen[message.timestamp] = message.revision
            if len(self._seen) > _SEEN_MAX:
                self._seen.popitem(last=False)
        return True
