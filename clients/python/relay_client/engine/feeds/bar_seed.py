"""Completes the bar that was already running when its feed or period began. No I/O.

The bars job has seen only the later trades of that bar. So the client asks the exchange for the complete bar up to one
of those trades, and adds the changes that the job publishes afterwards.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from decimal import Context, Decimal

from relay.model.periods import SECOND_NS
from relay_client.values.bar import Bar

__all__ = ["FirstBarCompleter", "start_ns_of"]

_HOLD_NS = 10 * SECOND_NS
_PAUSE_NS = 2 * SECOND_NS
_PAUSE_MAX_NS = 300 * SECOND_NS
_EXACT = Context(prec=130)


def start_ns_of(bar: Bar) -> int:
    """Return a bar's start in nanoseconds."""
    return int(bar.start.timestamp()) * SECOND_NS


class FirstBarCompleter:
    """Holds one topic's incomplete first bars briefly, and completes them with the exchange's data.

    Args:
        began_ns: when the subscription began. Bars that had ended by then are passed on as they are.
    """

    def __init__(self, began_ns: int) -> None:
        self._began_ns = began_ns
        self._held: deque[tuple[Bar, int]] = deque()
        self._seed: tuple[Bar, Bar] | None = None
        self._delivered_incomplete: Bar | None = None
        self._is_asking = self._is_over = self._has_failed = False
        self._due_ns = 0
        self._pause_ns = _PAUSE_NS

    @property
    def is_done(self) -> bool:
        """Whether all further bars can be delivered unchanged."""
        return self._is_over and not self._held

    def take(self, bar: Bar, now_ns: int) -> None:
        """Queue a live bar. It replaces a queued running bar with the same start."""
        if self._held and not self._held[-1][0].is_final and self._held[-1][0].start == bar.start:
            now_ns = self._held.pop()[1]
        self._held.append((bar, now_ns))

    def release(self, now_ns: int) -> list[Bar]:
        """Return the bars that are ready, in their order."""
        ready = []
        while self._held:
            bar, since_ns = self._held[0]
            whole = self._complete_bar(bar) if self._needs_completion(bar) else bar
            if whole is None and not self._has_failed and now_ns < since_ns + _HOLD_NS:
                break
            self._held.popleft()
            ready.append(whole or bar)
            if self._is_current(bar):
                self._is_over = self._is_over or not bar.incomplete
                self._delivered_incomplete = None if whole or bar.is_final else bar
        return ready

    def question(self, now_ns: int) -> Bar | None:
        """Return the incomplete bar, if any, to request from the exchange now, as of the bar's last trade."""
        bar = self._held[0][0] if self._held else self._delivered_incomplete
        if bar is None or self._is_asking or now_ns < self._due_ns or not self._needs_completion(bar):
            return None
        self._is_asking = True
        return bar

    def on_answer(self, asked: Bar, whole: Bar | None, now_ns: int, *, is_final: bool = False) -> None:
        """Store the exchange's complete bar. ``whole`` is None after a failure, and ``is_final`` stops the retries."""
        self._is_asking = False
        self._has_failed = whole is None
        self._due_ns = now_ns + self._pause_ns
        self._pause_ns = min(2 * self._pause_ns, _PAUSE_MAX_NS)
        self._is_over = self._is_over or is_final
        if whole is not None:
            self._seed = asked, whole
            if (
                self._delivered_incomplete is not None
                and not self._held
                and self._complete_bar(self._delivered_incomplete)
            ):
                self.take(self._delivered_incomplete, now_ns)

    def _is_current(self, bar: Bar) -> bool:
        return start_ns_of(bar) + bar.period_seconds * SECOND_NS > self._began_ns

    def _needs_completion(self, bar: Bar) -> bool:
        has_ids = bar.trades is not None and (bar.last_trade_id or "").isdecimal()
        return bar.incomplete and has_ids and not self._is_over and self._is_current(bar)

    def _complete_bar(self, bar: Bar) -> Bar | None:
        if self._seed is None or (bar.start, bar.first_trade_id) != (self._seed[0].start, self._seed[0].first_trade_id):
            return None
        base, whole = self._seed
        added = (bar.trades or 0) - (base.trades or 0)
        # The trade count and the last id must have grown equally. Otherwise a trade is missing, or a late one would be
        # counted twice because the exchange's bar already includes it.
        if not 0 <= added == int(bar.last_trade_id or 0) - int(base.last_trade_id or 0):
            return None
        sums = {
            name: _add_increase(*(getattr(one, name) for one in (whole, base, bar)))
            for name in ("volume", "quote_volume", "buy_volume", "sell_volume")
        }
        return replace(
            bar,
            open=whole.open,
            high=max(whole.high, bar.high),
            low=min(whole.low, bar.low),
            trades=None if whole.trades is None else whole.trades + added,
            first_trade_id=whole.first_trade_id,
            incomplete=whole.incomplete,
            # Without a first trade id, the bar's beginning was built from the exchange's candles. The exchange may
            # still correct them, so the bar is provisional.
            is_provisional=whole.first_trade_id is None,
            **sums,  # type: ignore[arg-type]
        )


def _add_increase(whole: Decimal | None, before: Decimal | None, now: Decimal | None) -> Decimal | None:
    return None if whole is None or before is None or now is None else _EXACT.add(whole, _EXACT.subtract(now, before))
