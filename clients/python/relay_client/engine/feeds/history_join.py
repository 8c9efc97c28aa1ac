"""History first, then live: ticks from a time on, joined with the live ones at the trade id."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

from relay.protocol.backoff import backoff_ns
from relay_client.engine.feeds.rules import FeedRules, RepairRequest
from relay_client.values.tick import Origin, Tick

__all__ = ["HistoryJoin", "JoinPhase"]

_REREADS = 4


class JoinPhase(Enum):
    """::

        WAITING ──(subscription in force)──► READING ──(end of the log, or met the live ones)──► CLOSING ──► DONE

    CLOSING waits for the trades between the newest historical tick and the oldest live one.
    """

    WAITING = "waiting"
    READING = "reading"
    CLOSING = "closing"
    DONE = "done"


class HistoryJoin:
    """The progress of one ticker's history; live ticks are held meanwhile.

    History grows while live ticks arrive, so its last page may overlap the held ticks. A historical trade that is newer
    than a held tick is held too. Trades that the ingestor backfills after a gap arrive live with old ids, so they are
    ignored when deciding where history ends.

    Args:
        start_ns: exchange time of the first tick.

    Attributes:
        held: ticks, as they came, with their numbers; :meth:`sorted_held_ticks` puts them in order.
        newest: the highest trade id from history that precedes the held ticks; None until one is read.
        heartbeat: the feed's last trade id according to its heartbeats.
        must_reread_page: whether the rest of the current page is skipped, and the page read again.
        text: why history is not complete; empty while it is.
    """

    def __init__(self, topic: str, start_ns: int, *, rules: FeedRules) -> None:
        self._topic = topic
        self._start_ns = start_ns
        self._rules = rules
        self._cursor = 0
        self._is_asked = False
        self._due_ns = self._failing_ns = 0
        self._failures = 0
        self._ended_ns = self._asked_ns = self._begun_ns = 0
        self._expects_ticks = False
        self.phase = JoinPhase.WAITING
        self.held: list[tuple[Tick, int | None]] = []
        self._lowest: int | None = None
        self._held_text_ids: set[str] = set()
        self._has_reached_live = self._is_mixed = self.must_reread_page = False
        self.newest: int | None = None
        self.heartbeat: int | None = None
        self.overflowed: tuple[int, int] | None = None
        self.text = ""

    def begin(self, now_ns: int) -> None:
        """Start reading history, now that the subscription is confirmed and no live tick can be missed."""
        if self.phase is JoinPhase.WAITING:
            self.phase = JoinPhase.READING
            self._due_ns = now_ns
            self._failing_ns = now_ns
            self._begun_ns = now_ns

    def on_published(self, time_ns: int) -> None:
        """Record whether a tick has been published since the requested start.

        If so, an empty history means that the log is lagging, not that the market was quiet.
        """
        self._expects_ticks = self._expects_ticks or time_ns >= max(self._start_ns, 1)

    def hold(self, tick: Tick, number: int | None) -> list[tuple[Tick, int | None]]:
        """Buffer a tick until history has caught up.

        If the buffer overflows, drop and return all its ticks; they will be read as history instead.
        """
        self.held.append((tick, number))
        self.on_published(tick.time_ns)
        self._is_mixed = self._is_mixed or tick.origin is not Origin.LIVE
        if number is None:
            self._held_text_ids.add(tick.trade_id)
        elif not tick.backfill:
            self._lowest = number if self._lowest is None else min(number, self._lowest)
        if len(self.held) <= self._rules.hold_max:
            return []
        dropped = self.held
        self.held = []
        # Dropped ticks without numeric ids can only be recovered from history, so reread a page that contained one.
        self.must_reread_page = self.must_reread_page or self._has_reached_live
        self._lowest = None
        self._has_reached_live = False
        self._is_mixed = False
        self._held_text_ids.clear()
        numbers = [n for _, n in dropped if n is not None]
        if numbers:
            first, last = self.overflowed or (numbers[0], numbers[0])
            self.overflowed = min(first, *numbers), max(last, *numbers)
        return dropped

    def on_duplicate(self, trade_id: str) -> None:
        """Note a duplicate from history.

        If it is a held tick without a numeric id, history has reached the live ticks.
        """
        self._has_reached_live = self._has_reached_live or trade_id in self._held_text_ids

    def is_behind(self, number: int | None, *, is_repair: bool) -> bool:
        """Return whether a trade from history or from a repair must be delivered after a held tick."""
        if is_repair and (number is None or self._lowest is None):
            return bool(self.held)
        if number is None:
            return self._has_reached_live
        return self._lowest is not None and number > self._lowest

    def sorted_held_ticks(self) -> list[tuple[Tick, int | None]]:
        """Return the held ticks: in arrival order if all are live, otherwise by id, with non-numeric ids last."""
        if not self._is_mixed:
            return self.held
        return sorted(self.held, key=lambda held: (held[1] is None, held[1] or 0))

    def next_request(self, now_ns: int) -> RepairRequest | None:
        """Return the next page to ask for."""
        if self.phase is not JoinPhase.READING or self._is_asked or now_ns < self._due_ns:
            return None
        self._is_asked = True
        self._asked_ns = now_ns
        return RepairRequest(self._topic, "time", self._start_ns, 0, cursor=self._cursor)

    def on_page(self, next_from: int, numbers: Sequence[int], now_ns: int) -> None:
        """Advance past a page of history with these trade ids, and stop reading if it was the last one needed."""
        self._is_asked = False
        self._failures = 0
        self._failing_ns = now_ns
        self._due_ns = now_ns
        if self.must_reread_page:
            self.must_reread_page = False
            return
        before = [n for n in numbers if self._lowest is None or n < self._lowest]
        has_met = self._has_reached_live or len(before) < len(numbers)
        if before:
            self.newest = max(before) if self.newest is None else max(self.newest, *before)
        if self.newest is None and not (next_from or has_met or self._held_text_ids):
            # History is empty, so ids cannot reveal missing ticks. Read again for ticks still on their way to the log.
            timeout_ns = self._rules.repair_ns if self._expects_ticks else self._rules.log_delay_ns
            if self._asked_ns < self._begun_ns + timeout_ns:
                self._due_ns = now_ns + self._rules.log_delay_ns // _REREADS
                return
            if self._expects_ticks:
                self.text = "the event log holds none of the ticks published since the start; check `relay status`"
        if not next_from or next_from <= self._cursor or has_met:
            self._close(now_ns)
        self._cursor = next_from

    def on_failed(self, text: str, now_ns: int, *, is_final: bool) -> None:
        """Retry a failed page of history with back-off, or give up and record the reason."""
        self._is_asked = False
        self._failures += 1
        wait_ns = backoff_ns(self._rules.backoff_ns, self._failures - 1, max_ns=self._rules.backoff_max_ns)
        self._due_ns = now_ns + wait_ns
        # Live ticks are held during retries, so give up within the limit for holding them (``order_wait_ns``).
        if is_final or now_ns - self._failing_ns >= min(self._rules.outage_timeout_ns, self._rules.order_wait_ns):
            self.text = text
            self._close(now_ns)

    def bounds(self, now_ns: int) -> tuple[int, int] | None:
        """Return the first and last trade id between the end of history and the first live tick.

        Return the empty range (1, 0) if there is nothing to wait for, and None if that is not known yet. Used in the
        phase CLOSING.
        """
        last = self._lowest - 1 if self._lowest is not None else self.heartbeat
        if self.newest is None or (last is None and self._held_text_ids):
            return (1, 0)
        if last is not None:
            return (self.newest + 1, last)
        return (1, 0) if now_ns - self._ended_ns >= self._rules.join_wait_ns else None

    def _close(self, now_ns: int) -> None:
        self.phase = JoinPhase.CLOSING
        self._ended_ns = now_ns
