"""Random feeds through the bars and triggers jobs, compared with one engine that is given the whole log at once."""

from __future__ import annotations

import random
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from ingestors.feeds.forwarder import LogForwarder
from ingestors.feeds.spill import LogEntry, Spill
from relay.eventlog import CONTROL_TOPIC, HISTORY_TOPIC, TICK_TOPIC, TRIGGER_TOPIC
from relay.eventlog.access import read_range
from relay.observability import Counters
from relay.protocol.envelope import decode_record, encode_record
from relay.protocol.v1 import market_pb2, trigger_pb2
from relay.tables.reader import open_tables
from spark_jobs.bars.decode import record_events
from spark_jobs.bars.engine.builder import BarBuilder
from spark_jobs.bars.engine.values import BarRules, BarTrade, GapNotice, RecomputeRequest
from spark_jobs.bars.job import BarsJob
from spark_jobs.bars.messages import key_of, message_of_bar
from spark_jobs.runtime.records import RawRecord
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.stream_job import JobContext
from spark_jobs.triggers.engine.messages import event_message
from spark_jobs.triggers.evaluator import TriggerEvaluator
from spark_jobs.triggers.job import TriggersJob
from tests.support.memory_log import MemoryEventLog
from tests.support.stored.stream_jobs import DrivenJob

TICKERS = ("BTC/USDT.BINANCE", "ETH/USDT.BINANCE", "SOL/USD.KRAKEN", "XRP/ETH.BINANCE", "ADA/USD.COINBASE")
S = 10**9
SECONDS = 24
PERIODS = (1, 5)


def append_bundled(log: Any, topic: str, records: Sequence[tuple[bytes, bytes]]) -> None:
    """Append keys and values as one flush of an ingestor that bundles."""
    with tempfile.TemporaryDirectory() as folder:
        spill = Spill(Path(folder), bytes_max=1 << 30)
        forwarder = LogForwarder(log, spill, acknowledged=lambda _: None, counters=Counters(), is_bundled=True)
        forwarder.partitions[topic] = log.prepare(topic)
        forwarder.is_prepared = True
        for key, value in records:
            forwarder.append(LogEntry(topic, key, value))
        forwarder.close()
    assert log.flush(30) == 0


class FeedLog:
    """An in-memory log that is written second by second, and what its jobs need."""

    def __init__(self, folder: Path, rng: random.Random, **settings: object) -> None:
        self.rng, self.counters = rng, Counters()
        self.start_ns = (time.time_ns() // (60 * S) + 60) * 60 * S
        self.log = MemoryEventLog(clock=count(time.time_ns(), 10**6).__next__)
        lake = {"catalog_uri": f"sqlite:///{folder}/catalog.db", "warehouse": f"file://{folder}/warehouse"}
        rarely = {"bars_state_seconds": 3600, "triggers_state_seconds": 3600}
        self.settings = JobSettings(checkpoint_folder=str(folder), topic_partitions=2, **lake | rarely | settings)
        self.log.ensure_topics(self.settings.topics())
        self._seconds = count()
        self._positions = count()
        self._feeds = {ticker: self._feed(ticker) for ticker in TICKERS}

    def context(self) -> JobContext:
        return JobContext(self.settings, self.log, SimpleNamespace(send=lambda *_: None), self.counters)

    def next_second(self) -> list[Any]:
        """Append a second of every feed and one bad record; return the good ones as the engines take them.

        Two seconds in three are bundled, so that every partition has both forms.
        """
        self.log.append(TICK_TOPIC, key=self.rng.choice([b"", b"\xff", TICKERS[0].encode()]), value=b"\x02bad")
        records = [(ticker.encode(), encode_record(one)) for ticker, feed in self._feeds.items() for one in next(feed)]
        if next(self._seconds) % 3:
            append_bundled(self.log, TICK_TOPIC, records)
        else:
            for key, value in records:
                self.log.append(TICK_TOPIC, key=key, value=value)
        placed = [RawRecord(TICK_TOPIC, 0, next(self._positions), *record) for record in records]
        return [event for record in placed for event in record_events(record)]

    def published(self, topic: str) -> Iterator[Any]:
        for record in read_range(self.log, topic, starts={}, ends=dict(enumerate(self.log.end_offsets(topic)))):
            message = decode_record(record.value)[1]
            message.ClearField("stamp")
            yield message

    def disturb(self, driven: DrivenJob, second: int, *, batches: int) -> None:
        """Now and then: a micro-batch of any cut in any place, or more partitions."""
        rng = self.rng
        if rng.randrange(SECONDS) < batches:
            driven.turn(cores=rng.choice([0, 0, 1, 2, 3, 5]), cut=rng.choice([max, rng.randint]))
        if second == SECONDS // 2 and rng.random() < 0.5:
            self.log.grow(TICK_TOPIC, 3)

    def _feed(self, ticker: str) -> Iterator[list[Any]]:
        """Yield each second's messages: trades, repeats, late trades, and gaps that are filled or given up."""
        rng, numbers, later = self.rng, count(1), defaultdict(list)
        for second in count():
            begin_ns, messages = self.start_ns + second * S, later.pop(second, [])
            for quarter in sorted(rng.choices(range(4), k=rng.randint(0, 3))):
                number, luck, then = str(next(numbers)), rng.random(), later[second + rng.randint(1, 4)]
                values = {"price": rng.choice([8, 9, 10, 11, 12]), "amount": rng.randint(1, 4), "taker_buy": luck > 0.6}
                tick = market_pb2.Tick(ticker=ticker, trade_id=number, timestamp=begin_ns + quarter * S // 4, **values)
                if luck < 0.1:
                    span = {
                        "from_trade_id": number,
                        "to_trade_id": number,
                        "from_time": begin_ns,
                        "to_time": tick.timestamp,
                    }
                    messages.append(market_pb2.Gap(ticker=ticker, state="OPEN", **span))
                    state = rng.choice(["FILLED", "UNFILLABLE"])
                    then += [*[tick] * (state == "FILLED"), market_pb2.Gap(ticker=ticker, state=state, **span)]
                    continue
                if luck < 0.3:
                    then.append(tick)
                if luck > 0.2:
                    messages.append(tick)
            yield [
                *messages,
                market_pb2.Heartbeat(source="INGESTOR", ticker=ticker, exchange_time_reached=begin_ns + S),
            ]


def check_bars(folder: Path, seed: int, *, session: Any = None, batches: int = 12) -> None:
    """Every final bar and revision, and every bucket left to the tables, is that of one builder."""
    feeds = FeedLog(folder, random.Random(seed), bars_periods=PERIODS, bars_keep_seconds=seed % 2 * 598 + 2)
    one = BarBuilder(BarRules(keep_ns=feeds.settings.bars_keep_seconds * S), lambda _: PERIODS)
    driven = DrivenJob(lambda: BarsJob(feeds.context(), lambda: open_tables(feeds.settings.tables())), session)
    made = []
    for second in range(SECONDS):
        for ticker, _, offset, payload in feeds.next_second():
            if isinstance(payload, BarTrade):
                one.on_trade(ticker, payload)
            elif isinstance(payload, GapNotice):
                one.on_gap(ticker, payload, offset=offset)
            else:
                made += one.on_heartbeat(ticker, payload)
        feeds.disturb(driven, second, batches=batches)
        if feeds.rng.random() < 0.1:
            driven.restart(is_killed=feeds.rng.random() < 0.5)
    driven.turn(cores=2)
    driven.close()
    published = sorted(feeds.published(HISTORY_TOPIC), key=key_of)
    expected = []
    left_to_tables = set()
    for bar in made:
        if isinstance(bar, RecomputeRequest):
            left_to_tables.add(bar[:3])
        elif bar[:3] not in left_to_tables or message_of_bar(bar) in published:
            # If a bucket already waits for the tables when its revision is made, the job leaves that to them too.
            expected.append(message_of_bar(bar))
    expected.sort(key=key_of)
    assert any(bar.revision for bar in expected)
    assert published == expected
    assert {bucket[:3] for bucket, _ in driven.job._store.waiting()} == left_to_tables


def check_triggers(folder: Path, seed: int, patterns: Sequence[Any], *, session: Any = None, batches: int = 12) -> int:
    """Every trigger's events are those of one evaluator; return their number.

    Some triggers are cancelled on the way, and some are registered on the way beside a twin that stays: where a new
    trigger starts depends on what its shard already follows (spec 0009).
    """
    rng = random.Random(seed)
    feeds, one = FeedLog(folder, rng, triggers_shards=rng.choice([1, 2, 3])), TriggerEvaluator(lateness_ns=0)

    def register(pattern: Any, **fields: Any) -> str:
        request = trigger_pb2.CEPTriggerRequest(
            trigger_id=str(uuid.UUID(int=rng.getrandbits(128), version=4)), pattern=pattern, **fields
        )
        feeds.log.append(CONTROL_TOPIC, key=request.trigger_id.encode(), value=encode_record(request))
        [record] = feeds.log.read(CONTROL_TOPIC, key=request.trigger_id.encode())
        one.register(request, since_ns=record.timestamp_ns)
        return request.trigger_id

    for pattern in patterns:
        register(pattern)
    passing = [register(pattern, one_shot=rng.random() < 0.3) for pattern in patterns]
    driven, matches = DrivenJob(lambda: TriggersJob(feeds.context()), session), []
    for second in range(SECONDS):
        matches += one.process(feeds.next_second())
        feeds.disturb(driven, second, batches=batches)
        if second % 8 == 4:
            driven.turn()
            cancel = trigger_pb2.CEPTriggerRequest(trigger_id=passing.pop(0), action="CANCEL")
            feeds.log.append(CONTROL_TOPIC, key=cancel.trigger_id.encode(), value=encode_record(cancel))
            one.cancel(cancel.trigger_id)
            passing.append(register(rng.choice(patterns)))
        if rng.random() < 0.1:
            feeds.settings = feeds.settings.model_copy(update={"triggers_shards": rng.choice([1, 2, 4, 6])})
            driven.restart()
    driven.turn(cores=2)
    driven.close()
    expected = sorted((event_message(match.match) for match in matches), key=lambda event: event.trigger_id)
    assert sorted(feeds.published(TRIGGER_TOPIC), key=lambda event: event.trigger_id) == expected
    return len(expected)
