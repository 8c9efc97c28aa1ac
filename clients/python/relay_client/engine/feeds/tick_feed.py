"""The feed of one ticker's ticks. It drops duplicates, detects losses by stamp and id, and repairs or reports them."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from itertools import chain
from typing import Any, Protocol

from relay.model.evidence import LOCAL_NUMBERS
from relay.model.overlapping_trades import OverlappingTrades
from relay.model.scaled import INT64_MAX
from relay.protocol.tick_batch import batch_epoch
from relay.protocol.v1 import market_pb2
from relay_client.engine.feeds.batch_repair import batch_to_ticks, fill_holes
from relay_client.engine.feeds.history_join import HistoryJoin, JoinPhase
from relay_client.engine.feeds.loss_tracker import FeedCounters, LossTracker
from relay_client.engine.feeds.reorder_buffer import StrictOrder
from relay_client.engine.feeds.rules import FeedRules, RepairRequest
from relay_client.engine.feeds.sequences import ArrivalOrder, SequenceLedger, Stream
from relay_client.engine.feeds.trade_ids import TradeIds, parse_trade_number
from relay_client.values.feed_events import HistoryJoined
from relay_client.values.tick import Origin, Tick
from relay_client.values.tick_runs import RepairedRun

__all__ = ["TickFeed", "TopicLane"]

_HEARTBEAT_NS = 1_000_000_000


class TopicLane(Protocol):
    """Delivers a topic's ticks without the Python feed, as long as each is the next by stamp and by id."""

    def open(self, epoch: int, sequence: int, number: int) -> None:
        """Start delivering at the tick with this stamp and trade number."""

    def close(self) -> int:
        """Stop; return how many ticks were delivered."""


class TickFeed:
    """State of one topic ``{ticker}|tick`` of one subscription, driven by messages, repair answers and a timer.

    A tick's stamp reveals losses, and its trade id duplicates. A new tick is appended to ``out``, or held until history
    has caught up or, in strict order, until earlier ticks have arrived.

    Args:
        out: ticks and events are appended in the order in which the user gets them.
        counters: shared by the subscription's feeds.
        is_scaled: whether ticks have scaled integers instead of decimals.
        is_strict: whether ticks are delivered in the order of their ids.
        start_ns: history from then on comes first; None for live only.
    """

    def __init__(
        self,
        topic: str,
        *,
        rules: FeedRules,
        out: list[object],
        counters: FeedCounters,
        is_scaled: bool = False,
        is_strict: bool = False,
        start_ns: int | None = None,
    ) -> None:
        self.topic = topic
        self._rules = rules
        self._out = out
        self._counters = counters
        self._is_scaled = is_scaled
        self._ledger = SequenceLedger()
        self._stream: Stream | None = None
        self._ids = TradeIds(spans_max=rules.spans_max)
        self._losses = LossTracker(topic, rules=rules, ledger=self._ledger, ids=self._ids, counters=counters, out=out)
        self._order = StrictOrder(topic, rules=rules, counters=counters, out=out) if is_strict else None
        self._join = HistoryJoin(topic, start_ns, rules=rules) if start_ns is not None else None
        self._history_count = 0
        self._since_ns = start_ns
        self._first_live: int | None = None
        self._requested_until: int | None = None
        self._tail: tuple[int, int] | None = None
        self._is_direct = self._order is None and self._join is None
        self._is_changing_publisher = False
        self._lane: TopicLane | None = None
        self._lane_start: tuple[Stream, int] | None = None
        self._lane_ticks = self._in_sync_ns = 0
        self._overlaps = OverlappingTrades()
        self._has_second_publisher = False

    @property
    def is_busy(self) -> bool:
        """Whether the feed needs timer calls: a repair, history or a missing tick is pending."""
        return bool(self._losses or self._tail or self._join or self._order)

    def use_lane(self, lane: TopicLane | None) -> None:
        """Set or remove the lane."""
        self._close_lane()
        self._lane = lane

    def lane_ticks(self) -> int:
        """Return how many ticks the lane has delivered; the counters do not include them."""
        self._close_lane()
        self._open_lane()
        return self._lane_ticks

    def take(self, message: market_pb2.Tick, now_ns: int) -> None:
        """Check a published tick for losses and duplicates, and deliver it. The in-order case is kept cheap."""
        self._close_lane()
        stamp = message.stamp
        stream = self._stream
        self.on_published(stamp.published_at)
        if stream is not None and stamp.topic_sequence == stream.next and stamp.publisher_epoch == stream.epoch:
            stream.next += 1
        elif stamp.publisher_epoch:
            self._on_stamp(message, Origin.LIVE, now_ns)
        self._deliver_if_new(message, Origin.LIVE, now_ns)
        if self._losses and self._ids.newest is not None:
            self._losses.end_probe(stamp.publisher_epoch)
        self._open_lane()

    def on_second_publisher(self, *, has_second_publisher: bool) -> None:
        """Set whether two ingestors may be publishing the ticker.

        Trades numbered by the ingestors then bypass the lane, because duplicates must be found by their times.
        """
        self._close_lane()
        self._has_second_publisher = has_second_publisher

    def on_published(self, published_ns: int) -> None:
        """Set the subscription's start on the platform's clock, from the first publication time seen."""
        if self._since_ns is None and published_ns:
            self._since_ns = published_ns - _HEARTBEAT_NS

    def fill_in_gap_start(self, gap: market_pb2.Gap) -> market_pb2.Gap:
        """Return the gap with its missing first id filled in, if this subscription has seen trades before its end.

        An ingestor omits that id, as for a new ticker, if its predecessor died before reporting any trade to the
        manager.
        """
        last = parse_trade_number(gap.to_trade_id)
        if gap.from_trade_id or last is None:
            return gap
        self._close_lane()
        known = self._ids.last_known(last)
        if known is None or known == last:
            return gap
        outage = copy(gap)
        outage.from_trade_id = str(known + 1)
        return outage

    def on_gap(self, gap: market_pb2.Gap, now_ns: int) -> None:
        """Note a gap that the ingestor declares. Its ids arrive as backfill or never, so they are not a loss."""
        first = parse_trade_number(gap.from_trade_id or "0")
        last = parse_trade_number(gap.to_trade_id)
        if first is None or last is None or last < first:
            return
        self._ids.declare(first, last, is_fillable=bool(gap.from_trade_id) and gap.state != market_pb2.Gap.UNFILLABLE)
        if gap.state == market_pb2.Gap.UNFILLABLE and self._order is not None:
            self._order.skip([(first, last)], now_ns)

    def on_heartbeat(self, heartbeat: market_pb2.Heartbeat, now_ns: int) -> None:
        """Compare the newest received trade with a heartbeat's last one, to detect the loss of the latest ticks."""
        self._losses.on_heartbeat(heartbeat.stamp.published_at)
        number = parse_trade_number(heartbeat.last_trade_id)
        if number is None:
            return
        self._close_lane()
        if heartbeat.last_trade_time:
            # Use the heartbeat's trade time for deduplication, since a lane does not report the times of its ticks.
            self._overlaps.accept(number, heartbeat.last_trade_time)
        if self._join is not None:
            self._join.on_published(heartbeat.last_trade_time)
            self._join.heartbeat = number if self._join.heartbeat is None else max(number, self._join.heartbeat)
        elif self._ids.newest is None:
            # No trade has arrived yet, so expect every trade after the heartbeat's last one.
            self._ids.newest = number
        elif number <= self._ids.newest:
            self._in_sync_ns = heartbeat.stamp.published_at if number == self._ids.newest else self._in_sync_ns
        elif number > (self._requested_until or 0):
            self._tail = (number, now_ns) if self._tail is None else (max(number, self._tail[0]), self._tail[1])
        self._open_lane()

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Start reading history once the subscription is confirmed. After a disconnect, check for lost ticks."""
        self._close_lane()
        if was_interrupted:
            self._losses.on_resync(now_ns)
        if self._join is not None:
            self._join.begin(now_ns)
        if was_interrupted and self._stream is not None:
            # Delay the check of the log, since on a busy topic the next tick reveals any loss.
            self._losses.probe(self._stream.epoch, self._stream.next, now_ns=now_ns + self._rules.tail_ns)

    def on_relay_away(self) -> None:
        """Pause repairs and their timeouts while the gateway is unreachable."""
        self._losses.is_away = True

    def next_request(self, now_ns: int) -> RepairRequest | None:
        """Return the request for history or for a repair to send now, if any."""
        if self._join is not None:
            request = self._join.next_request(now_ns)
            if request is not None:
                return request
        return self._losses.next_request(now_ns)

    def on_records(self, request: RepairRequest, messages: Sequence[Any], next_from: int, now_ns: int) -> None:
        """Deliver the ticks that a request for history or for a repair has returned."""
        self._close_lane()
        if request.by == "time" and self._join is not None:
            numbers = [n for n in (parse_trade_number(m.trade_id) for m in messages) if n is not None]
            # Sort by id for strict order, since the log holds a late trade after newer ones.
            ordered = (
                messages if self._order is None else sorted(messages, key=lambda m: parse_trade_number(m.trade_id) or 0)
            )
            for message in ordered:
                self._ledger.settle(message.stamp.publisher_epoch, message.stamp.topic_sequence)
                self._deliver_if_new(message, Origin.HISTORY, now_ns)
                if self._join.must_reread_page:
                    break
            self._join.on_page(next_from, numbers, now_ns)
        else:
            for message in chain.from_iterable(map(self._unpack_repair_record, messages)):
                if self._ledger.stream(message.stamp.publisher_epoch) is not None:
                    self._on_stamp(message, Origin.REPAIR, now_ns)
                self._deliver_if_new(message, Origin.REPAIR, now_ns)
            self._losses.on_answer(next_from, now_ns)
        self.on_timer(now_ns)

    def _unpack_repair_record(self, record: market_pb2.Tick | bytes) -> Sequence[market_pb2.Tick]:
        """Return the ticks of a repair's record. A batch that can be applied in bulk is delivered here instead."""
        if not isinstance(record, bytes):
            return [record]
        ticker = self.topic.rpartition("|")[0]
        stream = self._ledger.stream(batch_epoch(record))
        is_plain = self._is_direct and not self._is_changing_publisher and self._first_live is not None
        if is_plain and stream is not None and (spans := fill_holes(record, stream, self._ids)) is not None:
            self._out += (runs := [RepairedRun(ticker, stream.epoch, rows, self._is_scaled) for rows in spans])
            self._update_counters(Origin.REPAIR, sum(map(len, runs)))
            return []
        return batch_to_ticks(ticker, record)

    def on_failed(self, request: RepairRequest, text: str, now_ns: int, *, is_final: bool) -> None:
        """Handle a request for history or for a repair that timed out, or was refused permanently."""
        self._close_lane()
        if request.by == "time" and self._join is not None:
            self._join.on_failed(text, now_ns, is_final=is_final)
        else:
            self._losses.on_failed(text, now_ns, is_final=is_final)
        self.on_timer(now_ns)

    def on_timer(self, now_ns: int) -> None:
        """Check the timeouts of repairs, of the join with history, and of strict order."""
        self._close_lane()
        if self._tail is not None:
            self._check_for_tail_loss(now_ns)
        if self._losses:
            self._losses.sweep(now_ns)
        if self._join is not None and self._join.phase is JoinPhase.CLOSING:
            self._close_join(self._join, now_ns)
        lost = self._losses.lost_ids
        self._losses.lost_ids = []
        if self._order is not None:
            for first, last in lost:
                self._order.skip(self._ids.missing(first, last), now_ns)
            self._order.on_timer(now_ns)
        self._open_lane()

    def _open_lane(self) -> None:
        """Open the lane if in-order ticks need no processing other than delivery.

        It stays open during a repair, since a client that slowed down then would lose more. :meth:`on_timer` updates
        the feed's state with the ticks that the lane has delivered.
        """
        stream = self._stream
        newest = self._ids.newest
        if self._lane is None or stream is None or newest is None or stream.next > INT64_MAX:
            return
        if self._has_second_publisher and newest in LOCAL_NUMBERS:
            return
        if self._is_direct and not (self._is_changing_publisher or self._ids.lost.present(newest, INT64_MAX)):
            self._lane.open(stream.epoch, stream.next, newest + 1)
            self._lane_start = stream, newest + 1

    def _close_lane(self) -> None:
        if self._lane is None or self._lane_start is None:
            return
        (stream, first) = self._lane_start
        self._lane_start = None
        if count := self._lane.close():
            stream.next += count
            self._ids.mark_range_seen(first, first + count - 1)
            self._lane_ticks += count
            self._losses.end_probe(stream.epoch)

    def _on_stamp(self, message: market_pb2.Tick, origin: Origin, now_ns: int) -> None:
        epoch = message.stamp.publisher_epoch
        sequence = message.stamp.topic_sequence
        before = self._stream
        known = self._ledger.stream(epoch)
        newest = self._ids.newest
        first = known.next if known is not None else 0
        number = parse_trade_number(message.trade_id)
        arrival = self._ledger.take(epoch, sequence)
        if origin is Origin.LIVE:
            self._stream = self._ledger.current
            if before is not None and before.epoch != epoch:
                self._is_changing_publisher = True
        if arrival is ArrivalOrder.JUMP:
            # After a change of publisher, or if newer ids have arrived, the loss is reported by trade ids instead.
            is_passed = origin is Origin.REPAIR and number is not None and number <= (newest or 0)
            self._losses.start_sequence_repair(
                epoch,
                (first, sequence - 1),
                between=(
                    newest,
                    None if message.backfill and number is not None and number <= (newest or 0) else number,
                ),
                now_ns=now_ns,
                is_quiet=is_passed or (self._is_changing_publisher and number is not None),
                in_sync_ns=self._in_sync_ns,
            )
        elif arrival is ArrivalOrder.FOUND and (number is None or number not in self._ids.lost):
            self._counters.lost -= 1
        elif arrival in (ArrivalOrder.FIRST, ArrivalOrder.NEW_EPOCH):
            if before is not None:
                self._losses.probe(before.epoch, before.next, now_ns=now_ns)
            self._is_changing_publisher = self._is_changing_publisher or (origin is Origin.LIVE and self._join is None)

    def _check_publisher_change(self, number: int, now_ns: int, *, is_latest: bool) -> None:
        """Detect a loss across a change of publisher by the first new trade id, since the stamps start anew."""
        newest = self._ids.newest
        known_until = max(newest or 0, self._requested_until or 0)
        if newest is not None and number <= known_until:
            return
        # Keep checking until a live tick arrives: repaired and backfilled ticks may predate the new publisher.
        self._is_changing_publisher = not is_latest
        if newest is not None and number > known_until + 1:
            self._losses.start_trade_id_repair(known_until + 1, number - 1, now_ns=now_ns)

    def _deliver_if_new(self, message: market_pb2.Tick, origin: Origin, now_ns: int) -> None:
        trade_id = message.trade_id
        counters = self._counters
        number = parse_trade_number(trade_id)
        if self._is_changing_publisher and number is not None:
            self._check_publisher_change(number, now_ns, is_latest=origin is Origin.LIVE and not message.backfill)
        if not self._ids.take(trade_id, number):
            counters.repeated += origin is Origin.LIVE
            if self._join is not None and origin is Origin.HISTORY:
                self._join.on_duplicate(trade_id)
            return
        if message.backfill and number is not None:
            self._ids.backfilled.add(number)
        if number is not None and self._ids.lost and self._ids.lost.remove(number):
            counters.lost -= 1
        if number is not None and not self._overlaps.accept(number, message.timestamp):
            counters.repeated += origin is Origin.LIVE
            if self._order is not None:
                self._order.skip([(number, number)], now_ns)
            return
        if self._predates_subscription(message, number):
            counters.received += 1
            counters.late += 1
            return
        tick = Tick(message, origin, self._is_scaled)
        if self._is_direct:
            self._out.append(tick)
        if origin is Origin.LIVE:
            counters.received += 1
        else:
            self._update_counters(origin)
        if not self._is_direct:
            self._deliver_or_hold(tick, number, origin, now_ns)

    def _predates_subscription(self, message: market_pb2.Tick, number: int | None) -> bool:
        """Return whether a tick is backfill from before the subscription: an exchange's snapshot or an old outage."""
        if not message.backfill:
            self._first_live = number if self._first_live is None else self._first_live
            return False
        follows_live = number is not None and self._first_live is not None and number > self._first_live
        return not follows_live and message.timestamp < (self._since_ns or 0)

    def _update_counters(self, origin: Origin, change: int = 1) -> None:
        self._counters.received += change
        if origin is Origin.REPAIR:
            self._counters.repaired += change
        elif origin is Origin.HISTORY:
            self._counters.history += change
            self._history_count += change

    def _deliver_or_hold(self, tick: Tick, number: int | None, origin: Origin, now_ns: int) -> None:
        if self._join is not None and (
            origin is Origin.LIVE or self._join.is_behind(number, is_repair=origin is Origin.REPAIR)
        ):
            for dropped, dropped_number in self._join.hold(tick, number):
                self._update_counters(dropped.origin, -1)
                self._ids.forget(dropped.trade_id, dropped_number)
        elif self._order is not None:
            self._order.take(tick, number, now_ns)
        else:
            self._out.append(tick)

    def _check_for_tail_loss(self, now_ns: int) -> None:
        if self._tail is None or self._join is not None:
            return
        number, since_ns = self._tail
        newest = self._ids.newest or 0
        if newest >= number:
            self._tail = None
        elif now_ns - since_ns >= self._rules.tail_ns:
            self._tail = None
            first = max(newest, self._requested_until or 0) + 1
            self._requested_until = number
            if self._ids.missing(first, number):
                self._losses.start_trade_id_repair(first, number, now_ns=now_ns)

    def _close_join(self, join: HistoryJoin, now_ns: int) -> None:
        bounds = join.bounds(now_ns)
        if bounds is None or self._losses.is_waiting_for(*bounds):
            return
        first, last = bounds
        if join.overflowed is not None:
            first = min(first, join.overflowed[0]) if first <= last else join.overflowed[0]
            last = max(last, join.overflowed[1])
            join.overflowed = None
        wanted = [w for low, high in self._ids.missing(first, last) for w in self._ids.lost.absent(low, high)]
        if wanted:
            self._requested_until = max(last, self._requested_until or 0)
            self._losses.start_trade_id_repair(wanted[0][0], last, now_ns=now_ns)
            return
        self._join = None
        join.phase = JoinPhase.DONE
        self._is_direct = self._order is None
        self._out.append(HistoryJoined(self.topic, self._history_count, not join.text, join.text))
        for tick, number in join.sorted_held_ticks():
            self._deliver_or_hold(tick, number, Origin.LIVE, now_ns)
