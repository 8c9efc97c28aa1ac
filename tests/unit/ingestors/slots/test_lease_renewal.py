"""Feeds without news share one heartbeat, and anything else falls back to a heartbeat of their own."""

import pytest
from google.protobuf.message import Message

from ingestors.slots.engine import leases, reports
from ingestors.slots.engine.job_state import CancelJob, ExchangeSlots, JobResult, SendToBroker, SetInUse
from ingestors.slots.engine.leases import SlotEngine
from ingestors.slots.engine.log_watermark import LoggedPosition
from relay.manager.feeds.engine import realtime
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
        self.shares_leases = True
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
            if not self.shares_leases and isinstance(message, work_pb2.BrokerPing):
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


def shared_link():
    """Return a link whose feeds have logged a trade, and share one lease."""
    link = Link()
    advance(link, 1)
    link.seconds(10)
    return link


def advance(link, number):
    for key in link.keys.values():
        link.engine.on_progress(key, rows=1, last_event_ns=number, logged=LoggedPosition(str(number), 5, 6))


def stored_positions(link):
    return [job.resume_after for job in link.store.load().realtime]


def test_a_peer_without_shared_leases_renews_by_naming_each_feed():
    link = shared_link()
    link.shares_leases = False
    link.seconds(10)
    advance(link, 2)
    assert [(one.sequence, len(one.slot_ids)) for one in link.seconds(30)] == [(0, len(FEEDS))] * 6
    assert (set(stored_positions(link)), link.realtime.unserved()) == ({"2"}, [])


@pytest.mark.parametrize("drops", [work_pb2.LeaseRenewal, work_pb2.BrokerPing])
@pytest.mark.parametrize("feeds_a_message", [7, 2_000])
def test_after_a_lost_renewal_or_answer_all_feeds_are_named_once(drops, feeds_a_message, monkeypatch):
    monkeypatch.setattr(reports, "_RENEWED_MAX", feeds_a_message)
    link = shared_link()
    advance(link, 2)
    link.drops = drops
    link.seconds(5)
    link.drops = ()
    assert sum(len(one.slot_ids) for one in link.seconds(30)) == len(FEEDS)
    assert (set(stored_positions(link)), link.realtime.take_faults()) == ({"2"}, {})


def test_the_shared_lease_does_not_keep_a_feed_whose_end_was_lost():
    link = shared_link()
    link.drops = work_pb2.WorkComplete, work_pb2.WorkerReady
    link.carry(link.engine.on_finished(link.keys[FEEDS[0]], JobResult(False), link.now_ns))
    link.seconds(15)
    assert link.realtime.unserved() == FEEDS[:1]


def test_a_feed_that_is_to_get_a_standby_is_asked_for_its_heartbeat():
    link = shared_link()
    link.realtime.standby_feeds = frozenset(FEEDS[:1])
    asked = {one.job_id for one in link.seconds(6) if isinstance(one, work_pb2.WorkHeartbeat)}
    assert asked == {link.keys[FEEDS[0]].job_id}


def test_resume_positions_are_stored_in_turns_and_all_when_the_lease_ends(monkeypatch):
    monkeypatch.setattr(realtime, "_POSITIONS_MAX", 10)
    link = shared_link()
    for number in (2, 3, 4):
        advance(link, number)
        link.seconds(5)
    assert sorted(stored_positions(link)) == ["2"] * 10 + ["3"] * 10 + ["4"] * 10
    link.drops = Message
    link.seconds(15)
    assert set(stored_positions(link)) == {"4"}


def test_restarted_ids_are_stored_at_once(monkeypatch):
    monkeypatch.setattr(realtime, "_POSITIONS_MAX", 0)
    link = shared_link()
    advance(link, 10**16 + 1)
    link.seconds(5)
    assert set(stored_positions(link)) == {str(10**16 + 1)}


@pytest.mark.parametrize(("slots", "reason"), [(1_000, "starting"), (999, "realtime_slots")])
def test_many_feeds_start_in_few_round_trips_and_blame_the_slots_only_if_those_are_too_few(slots, reason):
    link = Link()
    link.engine = SlotEngine(ingestor_id="i", ingestor_epoch=8, slots=[ExchangeSlots("BINANCE", 0, slots)])
    link.want(*FEEDS, *(f"B{number}/USDT.BINANCE" for number in range(1_000 - len(FEEDS))))
    link.seconds(10)
    assert link.realtime.problem_of(link.realtime.unserved()[-1]).endswith(reason)
    link.seconds(35)
    assert len(link.engine.running) == slots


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


def test_after_an_outage_feeds_report_in_turn_and_keep_their_leases_meanwhile(monkeypatch):
    link = Link()
    link.seconds(10)
    monkeypatch.setattr(reports, "_CHANGES_A_SECOND", 1)
    for key in link.keys.values():
        link.engine.on_notice(key, "no connection")
    for _ in FEEDS:
        assert sum(isinstance(one, work_pb2.WorkHeartbeat) for one in link.seconds(1)) == 1
    assert {link.realtime.problem_of(feed) for feed in FEEDS} == {"no connection"}
    assert (link.cancelled, link.engine.counts.started) == ([], len(FEEDS))


def test_a_silent_manager_gets_few_heartbeats_at_once_and_each_feed_has_its_turn(monkeypatch):
    link = Link()
    monkeypatch.setattr(leases, "_UNANSWERED_AT_ONCE", 2)
    seconds = []
    for second in range(1, 41):
        sent = [one.message for one in link.engine.on_timer(link.now_ns + second * SECOND)]
        seconds.append([one.job_id for one in sent if isinstance(one, work_pb2.WorkHeartbeat)])
    assert max(map(len, seconds)) == 2
    assert len(set().union(*seconds)) == len(FEEDS)
