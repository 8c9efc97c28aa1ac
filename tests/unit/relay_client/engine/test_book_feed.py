"""A subscription's books over a path that loses, repeats and delays messages."""

import pickle
import random
from decimal import Decimal

import pytest

from relay.errors import SettingsError
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.protocol.topics import parse_market_topic
from relay.protocol.v1 import book_pb2, market_pb2
from relay_client import Book, BookUnavailable, BookUpdate, ClientSettings, Overrun
from relay_client.connection.buffer import BufferPolicy, ItemBuffer
from relay_client.connection.dispatcher import DispatchTarget
from relay_client.engine.feeds.book_feed import BookDeliveryOptions
from relay_client.engine.feeds.feed_group import FeedGroup
from relay_client.engine.feeds.rules import FeedRules
from relay_client.live.options import new_plan
from tests.support.feeds.books import levels_of, played

BTC, T0, MS = "BTC/USD.KRAKEN", 1_750_000_000 * 10**9, 10**6


class Publisher:
    """Each update is a book that its time identifies."""

    def __init__(self, epoch=7, attempt=1, levels=5):
        self.epoch, self.attempt, self.sequence, self.sent, self.truth = epoch, attempt, 0, [], {}
        self.journal = BookJournal(BTC, store=lambda _: None, publish=self._publish, attempt=attempt)
        self.time_ns, self.rng, self.levels = T0 + epoch * 10**12, random.Random(epoch), levels

    def _publish(self, body):
        self.sequence += 1
        self.sent.append(self._stamped(body))

    def _stamped(self, body):
        message = book_pb2.BookUpdate.FromString(body)
        message.stamp.publisher_epoch, message.stamp.topic_sequence = self.epoch, self.sequence
        return message

    def update(self):
        self.time_ns += MS
        if (levels := self.journal.levels) is None:
            levels = PriceLevels(0, 0)
            levels.apply_json(str([[price, 1] for price in range(self.levels)]).encode(), b"[[9999,1]]", 0)
            self.journal.snapshot(levels, self.time_ns, self.time_ns, None)
        else:
            levels.apply_json(b"[[%d,%d]]" % (self.rng.randrange(9), self.rng.randrange(4)), b"", 0)
            self.journal.delta(levels, self.time_ns, self.time_ns, None)
        self.truth[self.time_ns] = levels.side(False, 0, 10**6), levels.side(True, 0, 10**6)
        sent, self.sent = self.sent, []
        return sent

    def answer(self):
        return list(map(self._stamped, self.journal.state()))

    def heartbeat(self):
        number = str(self.journal.published)
        return market_pb2.Heartbeat(source="INGESTOR", epoch=self.epoch, attempt=self.attempt, last_trade_id=number)


class Subscriber:
    def __init__(self, shape=BookDeliveryOptions(0, is_conflating=False), buffer=None):  # noqa: B008
        self.group, self.now_ns = FeedGroup(FeedRules(), shape=shape), 10**12
        self.buffer = ItemBuffer(10**6, BufferPolicy.DROP_OLDEST) if buffer is None else buffer
        self.feed, self.asked = DispatchTarget(self.group, self.buffer), set()
        self.group.add(parse_market_topic(f"{BTC}|book"), start_ns=None, now_ns=self.now_ns)
        self.group.on_subscribed(self.now_ns, was_interrupted=False)

    def receive(self, messages, topic=b""):
        for message in messages:
            self.group.handlers.get(topic or f"{BTC}|book".encode(), lambda *_: None)(message, self.now_ns)
            self.feed.flush()

    def heartbeat(self, message):
        self.receive([message], f"{BTC}|state:book".encode())

    def wait(self, milliseconds):
        self.now_ns += milliseconds * MS
        begun, ended = self.group.snapshot_requests(self.now_ns)
        self.asked = (self.asked | set(begun)) - set(ended)
        self.group.on_timer(self.now_ns)
        self.feed.flush()
        return begun

    def taken(self, *kinds):
        return [item for item in self.buffer.take(timeout_s=0, items_max=10**6) if isinstance(item, kinds)]


@pytest.mark.parametrize("seed", range(8))
def test_every_book_that_is_shown_was_the_publishers(seed):
    rng, publisher, subscriber = random.Random(seed), Publisher(levels=3_100 if seed == 0 else 5), Subscriber()
    on_the_way, answers = [], []
    for step in range(60 if seed == 0 else 600):
        is_rough = step < (30 if seed == 0 else 450)
        if is_rough and rng.random() < 0.02:
            publisher.journal.invalidate("checksum", publisher.time_ns)
        for message in publisher.update():
            on_the_way += [message] * (rng.choices([0, 1, 2], [1, 30, 1])[0] if is_rough else 1)
        # An answer comes by another path than the stream, so either may be ahead.
        answers += [(topic, publisher.answer()) for topic in subscriber.wait(100)]
        if answers and rng.random() < 0.4:
            topic, parts = answers.pop(0)
            subscriber.receive(parts, topic)
        if rng.random() < 0.5 or not is_rough:
            subscriber.receive(on_the_way)
            on_the_way = []
    books = subscriber.taken(Book)
    assert all(levels_of(book) == publisher.truth[book.time_ns] for book in books)
    assert (books[-1].time_ns, subscriber.asked) == (publisher.time_ns, set())


def joined(**options):
    publisher, subscriber = Publisher(), Subscriber(**options)
    subscriber.receive(publisher.update())
    return publisher, subscriber


def test_a_waiting_book_says_so_and_is_not_asked_for_again():
    publisher, subscriber = Publisher(), Subscriber()
    [topic] = subscriber.wait(0)
    subscriber.receive(publisher.answer(), topic)
    assert subscriber.taken(BookUnavailable) == [BookUnavailable(BTC, "waiting for the exchange's first snapshot")]
    assert subscriber.wait(2_000) == []


def test_an_unanswered_request_is_repeated_under_a_new_name_less_and_less_often():
    subscriber = Subscriber()
    asked = {second: topic for second in range(40) for topic in subscriber.wait(1_000)}
    assert (list(asked), len(set(asked.values())), len(subscriber.asked)) == ([0, 1, 3, 7, 15, 31], 6, 1)


@pytest.mark.parametrize("cause", ["silence", "gateway", "last update", "other ingestor"])
def test_a_book_that_may_be_stale_is_reported(cause):
    publisher, subscriber = joined()
    if cause == "gateway":
        subscriber.group.on_relay_away()
    publisher.update()
    for _ in range(5):
        if cause in ("last update", "other ingestor"):
            subscriber.heartbeat((publisher if cause == "last update" else Publisher(8, 2)).heartbeat())
        subscriber.wait(1_000)
    assert [event.time_ns for event in subscriber.taken(BookUnavailable)] == [min(publisher.truth)]


@pytest.mark.parametrize(("attempt", "reasons"), [(1, []), (3, ["the feed has started again"])])
def test_a_book_ends_when_its_ingestor_connects_for_a_later_attempt(attempt, reasons):
    publisher, subscriber = joined()
    for _ in range(5):
        fields = {"epoch": publisher.epoch, "attempt": attempt}
        subscriber.heartbeat(market_pb2.Heartbeat(source="INGESTOR", state="CONNECTING", **fields))
        subscriber.wait(1_000)
    assert [event.reason for event in subscriber.taken(BookUnavailable)] == reasons


def test_an_attempt_that_was_replaced_is_ignored():
    old, subscriber = joined()
    new = Publisher(8, 2)
    subscriber.receive([*new.update(), *old.update()])
    old.journal.invalidate("the feed has ended", T0)
    subscriber.receive([*old.sent, *new.update()])
    assert [item.time_ns for item in subscriber.taken(Book, BookUnavailable)] == [min(old.truth), *new.truth]


def lagging_successor(**options):
    """Return a publisher whose first three updates are older than the subscriber's book."""
    old, subscriber = joined(**options)
    subscriber.taken(Book)
    new = Publisher(8, 2)
    new.time_ns = old.time_ns - 4 * MS
    return new, subscriber


@pytest.mark.parametrize(
    "shape", [None, BookDeliveryOptions(0, is_conflating=False), BookDeliveryOptions(0, is_conflating=True)]
)
def test_a_successor_that_lags_does_not_take_the_book_back_in_time(shape):
    new, subscriber = lagging_successor(shape=shape)
    shown = []
    for _ in range(6):
        subscriber.receive(new.update())
        subscriber.heartbeat(new.heartbeat())
        shown += subscriber.taken(Book, BookUpdate, BookUnavailable)
    assert [one.time_ns for one in shown] == list(new.truth)[3:]
    if shape is None:
        assert shown[0].message.kind == book_pb2.BookUpdate.SNAPSHOT
    else:
        assert [levels_of(book) for book in shown] == list(new.truth.values())[3:]


def test_a_quiet_book_waits_for_a_successor_that_lacks_its_only_recent_update():
    new, subscriber = lagging_successor()
    new.time_ns -= 60_000 * MS
    subscriber.receive(new.update())
    new.time_ns += 60_002 * MS
    subscriber.receive(new.update())
    assert [book.time_ns for book in subscriber.taken(Book)] == [new.time_ns]


def test_a_misdated_book_does_not_hold_up_the_updates_of_its_successor():
    new, subscriber = lagging_successor()
    new.time_ns -= 60_000 * MS
    subscriber.receive([*new.update(), *new.update()])
    assert [book.time_ns for book in subscriber.taken(Book)] == [new.time_ns]


def test_the_snapshot_after_an_overrun_waits_for_a_successor_that_lags():
    new, subscriber = lagging_successor(shape=None)
    subscriber.group.on_overrun()
    for _ in range(4):
        subscriber.receive(new.update())
        subscriber.wait(100)
    assert [one.time_ns for one in subscriber.taken(BookUpdate)] == [new.time_ns]


def test_a_successor_whose_book_stays_older_is_shown_after_three_seconds():
    new, subscriber = lagging_successor()
    subscriber.receive(new.update())
    shown = []
    for _ in range(4):
        subscriber.wait(1_000)
        subscriber.heartbeat(new.heartbeat())
        shown.append([book.time_ns for book in subscriber.taken(Book)])
    assert shown == [[], [], [new.time_ns], []]


def test_a_slow_reader_gets_the_newest_book_and_none_from_before_a_gap():
    buffer = ItemBuffer(100, BufferPolicy.DROP_OLDEST, is_conflating=True)
    publisher, subscriber = joined(shape=BookDeliveryOptions(2, is_conflating=True), buffer=buffer)
    subscriber.receive([message for _ in range(5) for message in publisher.update()])
    [book] = subscriber.taken(Book)
    assert (book.time_ns, len(book.bids)) == (publisher.time_ns, 2)
    subscriber.receive(publisher.update())
    publisher.journal.invalidate("checksum", T0)
    subscriber.receive(publisher.sent)
    assert [type(item) for item in subscriber.taken(Book, BookUnavailable)] == [BookUnavailable]


@pytest.mark.parametrize("policy", [BufferPolicy.DROP_OLDEST, BufferPolicy.DROP_NEWEST])
def test_after_an_overrun_updates_start_again_with_a_snapshot(policy):
    publisher, subscriber = joined(shape=None, buffer=ItemBuffer(4, policy))
    updates = []
    for step in range(60):
        subscriber.receive(publisher.update())
        updates += subscriber.taken(BookUpdate, Overrun) if step % 7 == 0 else ()
    assert any(isinstance(item, Overrun) for item in updates)
    updates = [item for item in updates if isinstance(item, BookUpdate)]
    assert all(played(updates[: at + 1]) == publisher.truth[one.time_ns] for at, one in enumerate(updates))


def test_updates_cannot_be_conflated():
    options = {"order": "arrival", "numbers": "decimal", "buffer_max": 9, "policy": "raise", "repair": False}
    with pytest.raises(SettingsError, match=r"books\(\)"):
        new_plan(f"{BTC}|book", start=None, conflate=True, settings=ClientSettings(), **options)


def test_a_book_is_an_exact_value():
    levels = PriceLevels(2, 1)
    levels.apply_json(b"[[10.01,1],[10,2]]", b"[[10.04,3]]", 0)
    book = Book(BTC, levels, 0, T0, T0, 5, (1000, None))
    levels.apply_json(b"[[10.01,0]]", b"", 0)
    assert (book.bids[0].price, book.bids[-1].amount, book.mid, book.spread) == tuple(
        map(Decimal, ("10.01", 2, "10.025", "0.03"))
    )
    assert (book.is_complete, book.complete_range, pickle.loads(pickle.dumps(book))) == (True, (10, None), book)
    assert book.to_pandas().loc[("ask", 0), "amount"] == 3
    with pytest.raises(IndexError):
        book.asks[1]
