"""What the real feed engine logs of a known market, through disconnects, slow or failing fills and new attempts."""

import random
from dataclasses import dataclass

from ingestors.feeds.engine.commands import EmitGap, EmitTrades, FeedPhase, GapFillRules
from ingestors.feeds.engine.trades import TradeEngine
from ingestors.feeds.engine.values import LiveTrade, LostCause
from spark_jobs.bars.decode import FeedRecord
from spark_jobs.bars.engine.values import BarHeartbeat, BarTrade, GapNotice, GapStatus

S = 10**9
STEP_NS = S // 2
_PAGE_TRADES = 3


@dataclass
class _Fetch:
    fill: object
    due_ns: int
    next_number: int


class LoggedFeed:
    """One ticker. ``trades`` are (number, time, price, amount), ascending; ``records`` is what the log gets."""

    def __init__(self, ticker, trades, rng: random.Random, *, refuses=0.0):
        self.ticker, self.records, self._rng, self._refuses = ticker, [], rng, refuses
        self._trades = [
            LiveTrade(
                number=number,
                time_ns=time_ns,
                price=price,
                price_decimals=0,
                amount=amount,
                amount_decimals=0,
                taker_buy=True,
                received_ns=time_ns,
            )
            for number, time_ns, price, amount in trades
        ]
        self._attempt, self._fetches, self._back_ns, self._now_ns = 1, [], None, 0
        self.engine = TradeEngine(resume_after=None, rules=GapFillRules(), count=lambda *_: None)
        self.engine.on_connected(0)

    def step(self, now_ns, *, faults=0.0):
        """Let half a second pass; return the records that it adds."""
        rng, before, self._now_ns = self._rng, len(self.records), now_ns
        if self._back_ns is None and self.engine.last_number is not None and rng.random() < faults:
            self._back_ns = now_ns + rng.randint(1, 12) * STEP_NS
            if rng.random() < 0.7:
                self.execute(self.engine.on_interrupted(LostCause.DISCONNECT, now_ns))
            else:
                self._replace_attempt()
        if self._back_ns is not None and now_ns >= self._back_ns:
            self._back_ns = None
            self.execute(self.engine.on_connected(now_ns))
        if self._back_ns is None:
            fresh = [trade for trade in self._trades if now_ns - STEP_NS < trade.time_ns <= now_ns]
            if len(fresh) > 1 and self.engine.last_number is not None and rng.random() < faults:
                del fresh[0]
            self.execute(self.engine.on_trades(fresh, now_ns))
            self.engine.on_alive(now_ns, now_ns)
        self.execute(self.engine.on_timer(now_ns + STEP_NS // 2))
        for fetch in [one for one in self._fetches if one.due_ns <= now_ns]:
            self._answer(fetch)
        state, engine = self.engine.state, self.engine
        self._log(
            BarHeartbeat(
                self._attempt, engine.exchange_time_reached_ns, False, state is FeedPhase.UP, engine.last_number
            )
        )
        return self.records[before:]

    def execute(self, commands):
        for command in commands:
            if isinstance(command, EmitTrades):
                for one in command.trades:
                    self._log(
                        BarTrade(one.number, one.time_ns, one.price, 0, one.amount, 0, None, 0, True, len(self.records))
                    )
            elif isinstance(command, EmitGap):
                state = GapStatus(command.state.value)
                self._log(GapNotice(state, command.first, command.last, command.from_ns, command.to_ns))
            else:
                self._fetches.append(_Fetch(command, self._now_ns + self._rng.randint(0, 8) * STEP_NS, command.first))

    def _replace_attempt(self):
        """The next attempt resumes after the last id up to which everything is logged or given up."""
        payloads = [record.payload for record in self.records]
        settled = {one.number for one in payloads if isinstance(one, BarTrade)}
        for one in payloads:
            if isinstance(one, GapNotice) and one.state is GapStatus.UNFILLABLE and one.first is not None:
                settled.update(range(one.first, one.last + 1))
        last = next(number for number in sorted(settled) if number + 1 not in settled)
        time_ns = next(trade.time_ns for trade in self._trades if trade.number == last)
        self._attempt, self._fetches = self._attempt + 1, []
        self.engine = TradeEngine(resume_after=last, resumed_ns=time_ns, rules=GapFillRules(), count=lambda *_: None)
        self.execute(self.engine.start())

    def _answer(self, fetch):
        fill, now_ns = fetch.fill, self._now_ns
        if fill.gap is not None and self._rng.random() < self._refuses:
            self._fetches.remove(fetch)
            self.execute(self.engine.on_fill_failed(fill, now_ns, is_final=True))
            return
        left = [
            trade
            for trade in self._trades
            if fetch.next_number <= trade.number <= (fill.last or trade.number) and trade.time_ns <= now_ns
        ]
        self.execute(self.engine.on_filled(left[:_PAGE_TRADES]))
        fetch.next_number += _PAGE_TRADES
        if len(left) <= _PAGE_TRADES:
            self._fetches.remove(fetch)
            self.execute(self.engine.on_fill_done(fill))

    def _log(self, payload):
        self.records.append(FeedRecord(self.ticker, 0, len(self.records), payload))


def random_trades(rng: random.Random, base_ns, *, steps):
    """Return a market that begins before ``base_ns``, with bursts and pauses of several seconds."""
    times, step = [base_ns - 6 * STEP_NS], 0
    while step < steps:
        times += [base_ns + step * STEP_NS] * rng.choice([1, 1, 2, 3])
        step += rng.choice([1, 1, 1, 1, 2, 4, 7, 14])
    return [
        (100 + n, time_ns, rng.choice([8, 9, 10, 10, 11, 12]), rng.randint(1, 4)) for n, time_ns in enumerate(times)
    ]
