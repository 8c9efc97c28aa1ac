"""Feeds without news share one heartbeat, and anything else falls back to a heartbeat of their own."""

import pytest
from google.protobuf.message import Message

from ingestors.slots.engine.job_state import CancelJob, ExchangeSlots, JobResult, SendToBroker, SetInUse
from ingestors.slots.engine.leases import SlotEngine
from ingestors.slots.engine.log_watermark import LoggedPosition
from relay.protocol.v1 import work_pb2
from tests.unit.relay.manager.feeds.test_realtime import LiveWorld
from tests.unit.relay.manager.world import SECOND

FEEDS = [f"A{number}/USDT.BINANCE" for number in range(30)]


class Link(LiveWorld):
    """The engines of a manager and of an ingestor, on which all feeds run."""

    def __init__(self):
        super().__init__()
        self.engine = SlotEngine(ingestor_id="i", ingestor_epoch=7, slots=[ExchangeSlots("BINANCE", 0, len(FEEDS))])
        self.drops = ()
        self.is_manager_old = False
        self.cancelled = []
        self.unawaited = set()
        self.exchanges.add("BINANCE")
        self.want(*FEEDS)
        self.seconds(6)
        self.keys = {job.feed: key for key, job in self.engine.running.items()}
        for key in self.keys.values():
            self.engine.on_notice(key, "")
        self.seconds(1)

    def seconds(self, count):
        """Return the ingestor's heartbeats of this time."""
        self.told = []
        for _ in range(count):
            self.now_ns += SECOND
            self.carry(self.engine.on_timer(self.now_ns))
            self.pass_seconds(0)
            self.run(self.work.assign(self.now_ns))
            self.carry([])
        return [one for one in self.told if not isinstance(one, work_pb2.WorkerReady)]

    def carry(self, commands):
        for command in commands:
            if isinstance(command, CancelJob):
                self.cancelled.append(command.key)
            elif isinstance(command, SetInUse):
                (self.unawaited.remove if command.is_in_use else self.unawaited.add)(command.key)
            elif isinstance(command, SendToBroker) and not isinstance(command.message, self.drops):
                self.told.append(command.message)
                self.tell(command.message)
        while self.sent:
            message = self.sent.pop(0).message
            if self.is_manager_old and isinstance(message, work_pb2.BrokerPing):
                message.renews_many = False
                message.shares_leases = False
            if not isinstance(message, self.drops):
                self.carry(self.engine.on_message(message, self.now_ns))

    def job(self, feed):
        return self.realtime.jobs[self.keys[feed].job_id]


def test_one_message_in_five_seconds_keeps_all_leases():
    link = Link()
    link.seconds(5)
    assert [(type(one), len(one.slot_ids)) for one in link.seconds(60)] == [(work_pb2.LeaseRenewal, 0)] * 12
    assert (link.realtime.unserved(), link.engine.counts.started) == ([], len(FEEDS))


@pytest.mark.parametrize(
    ("drops", "has_news", "within_s"),
    [((), False, 0), (work_pb2.IngestorControl, False, 6), (work_pb2.IngestorControl, True, 6)],
)
def test_a_feed_learns_at_once_that_it_is_awaited_or_else_by_its_next_lease(drops, has_news, within_s):
    link = Link()
    link.seconds(5)
    keys = set(link.keys.values())
    assert link.unawaited == keys
    link.drops = drops
    link.engine.on_notice(link.keys[FEEDS[3]], "no connection" if has_news else "")
    link.run(link.realtime.set_subscribed(frozenset([FEEDS[3]])))
    link.carry([])
    for seconds in (within_s, 20):
        link.seconds(seconds)
        assert keys - link.unawaited == {link.keys[FEEDS[3]]}
    link.run(link.realtime.set_subscribed(frozenset()))
    link.seconds(6)
    assert link.unawaited == keys


@pytest.mark.parametrize("drops", [(), work_pb2.LeaseRenewal])
def test_progress_reaches_the_manager_also_if_its_renewal_is_lost(drops):
    link = Link()
    link.engine.on_progress(link.keys[FEEDS[3]], rows=1, last_event_ns=5, logged=LoggedPosition("7", 5, 6))
    link.seconds(1)
    link.engine.on_progress(link.keys[FEEDS[3]], rows=2, last_event_ns=8, logged=LoggedPosition("9", 8, 9))
    link.drops = drops
    told = link.seconds(15)
    job = link.job(FEEDS[3])
    assert (job.resume_after, job.resume_after_ns, job.resume_until_ns) == ("9", 8, 9)
    assert link.realtime.newest_of(FEEDS[3]) == 8
    assert drops or sum(len(one.progress) for one in told) == 1


def test_a_feed_stays_unawaited_through_heartbeats_of_its_own():
    link = Link()
    key = link.keys[FEEDS[0]]
    for second in range(12):
        link.engine.on_notice(key, f"problem {second}")
        link.seconds(1)
        assert not link.engine.is_in_use(key)


def test_a_problem_and_its_end_are_reported():
    link = Link()
    link.engine.on_notice(link.keys[FEEDS[0]], "no connection")
    link.engine.on_notice(link.keys[FEEDS[1]], "", log_error="too large")
    link.seconds(5)
    assert (link.realtime.problem_of(FEEDS[0]), link.realtime.log_error_of(FEEDS[1])) == ("no connection", "too large")
    for key in link.keys.values():
        link.engine.on_notice(key, "")
    link.seconds(5)
    assert (link.realtime.problem_of(FEEDS[0]), link.realtime.log_error_of(FEEDS[1])) == ("", "")


def test_an_outage_of_all_feeds_is_reported_once_and_still_restarts_them():
    link = Link()
    for key in link.keys.values():
        link.engine.on_notice(key, "no connection")
    link.seconds(5)
    assert [type(one) for one in link.seconds(60)] == [work_pb2.LeaseRenewal] * 12
    link.engine.on_notice(link.keys[FEEDS[0]], "banned")
    link.seconds(5)
    assert [link.realtime.problem_of(feed) for feed in FEEDS[:2]] == ["banned", "no connection"]
    link.seconds(120)
    assert set(link.cancelled) == set(link.keys.values())


def test_a_stop_that_was_lost_is_sent_again():
    link = Link()
    link.want(*FEEDS[1:])
    link.drops = work_pb2.WorkStop
    link.seconds(61)
    link.drops = ()
    link.seconds(6)
    assert set(link.cancelled) == {link.keys[FEEDS[0]]}


def test_feeds_are_adopted_after_an_outage_and_after_a_restart_of_the_manager():
    link = Link()
    link.drops = work_pb2.DataRequest, work_pb2.WorkHeartbeat, work_pb2.LeaseRenewal, work_pb2.WorkerReady
    link.seconds(40)
    assert link.realtime.unserved() == sorted(FEEDS)
    link.drops = ()
    link.seconds(6)
    link.restart()
    link.want(*FEEDS)
    link.seconds(7)
    assert {link.realtime.problem_of(feed) for feed in FEEDS} == {""}
    assert {type(one) for one in link.seconds(20)} == {work_pb2.LeaseRenewal}
    assert (link.cancelled, link.engine.counts.started) == ([], len(FEEDS))


def test_an_older_manager_gets_a_heartbeat_of_each_feed():
    link = Link()
    link.is_manager_old = True
    link.seconds(5)
    assert [type(one) for one in link.seconds(5)] == [work_pb2.WorkHeartbeat] * len(FEEDS)


@pytest.mark.parametrize(("epoch", "sequence"), [(8, 1), (7, 2)])
def test_another_process_or_offer_renews_no_lease(epoch, sequence):
    link = Link()
    link.tell(work_pb2.LeaseRenewal(ingestor_id="i", ingestor_epoch=epoch, slot_ids=[0], offer_sequences=[sequence]))
    [ping] = (one.message for one in link.sent)
    assert (list(ping.renewal.slot_ids), list(ping.declined_slots)) == ([], [0])


def test_a_feed_that_ends_for_its_standby_without_a_manager_goes_on_from_its_own_cut():
    link = Link()
    key = link.keys[FEEDS[0]]
    link.engine.on_standby(key, 2, None)
    link.drops = Message
    cut = work_pb2.FeedCut(is_whole=True, number=5, successor=2)
    link.engine.on_finished(key, JobResult(True, 0, cut=cut), link.now_ns)
    for _ in range(120):
        link.now_ns += SECOND
        link.carry(link.engine.on_timer(link.now_ns))
    assert (key in link.engine.running, link.cancelled) == (True, [])
