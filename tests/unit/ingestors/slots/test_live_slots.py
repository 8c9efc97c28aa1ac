"""Live slots: few are on offer, all can be used, and a feed outlives its lease."""

import pytest

from ingestors.feeds.engine.resumption import takeover_wait_ns
from ingestors.slots.engine.job_state import Abandon, CancelJob, ExchangeSlots, JobKey, JobResult
from ingestors.slots.engine.leases import SlotEngine
from ingestors.slots.engine.log_watermark import LoggedPosition
from ingestors.slots.engine.table import LIVE_OFFERS_MAX
from relay.protocol.v1 import work_pb2
from tests.unit.ingestors.slots.test_slots import S, _offers, _request
from tests.unit.relay.manager.world import BTC, World

LIVE, KEY = work_pb2.DataRequest.REALTIME_TICKS, JobKey("a", 1)


def live_engine(count):
    return SlotEngine(ingestor_id="i", ingestor_epoch=7, slots=[ExchangeSlots("BINANCE", 0, count)])


def test_few_live_slots_are_on_offer_and_all_can_be_taken():
    engine = live_engine(200)
    first, offers = _offers(engine.on_timer(0)), _offers(engine.on_timer(5 * S))
    assert len(first) == len(offers) == LIVE_OFFERS_MAX
    while offers:
        offer = offers.pop()
        engine.on_message(_request(offer, str(offer.slot_id), type=LIVE), 5 * S)
        offers += _offers(engine.on_timer(5 * S))
    assert len(engine.running) == 200
    ended = [engine.on_finished(JobKey(str(number), 1), JobResult(True), 6 * S) for number in range(20)]
    assert [[one.slot_id for one in _offers(commands)] for commands in ended] == [[number] for number in range(20)]
    assert len(_offers(engine.on_timer(11 * S))) == LIVE_OFFERS_MAX


def test_a_feed_that_was_replaced_during_a_pause_reads_on_for_a_limited_time():
    engine = live_engine(1)
    engine.on_message(_request(_offers(engine.on_timer(0))[0], type=LIVE), 0)
    engine.on_timer(S)
    stop = work_pb2.WorkStop(job_id="a", attempt=1, is_replaced=True)
    assert engine.on_message(stop, 45 * S) == [Abandon(KEY, reads_on=True)]
    for now_s in range(45, 81):
        engine.on_timer(now_s * S)
    assert engine.on_message(stop, 81 * S) == [Abandon(KEY), CancelJob(KEY, "CANCELLED")]


def test_a_feed_goes_on_for_an_hour_without_a_manager_and_is_not_started_again():
    engine = live_engine(2)
    first, second = _offers(engine.on_timer(0))
    engine.on_message(_request(first, type=LIVE), 0)
    engine.on_notice(KEY, "")
    for now_s in range(3_600):
        engine.on_timer(now_s * S)
    assert engine.is_broker_away(3_600 * S)
    heartbeat, reject = (one.message for one in engine.on_message(_request(second, attempt=2, type=LIVE), 3_600 * S))
    assert (heartbeat.attempt, heartbeat.slot.slot_id, reject.attempt) == (1, first.slot_id, 2)
    assert list(engine.running) == [KEY]


@pytest.mark.parametrize("is_timer_first", [False, True])
@pytest.mark.parametrize(("pause_s", "holds"), [(4, True), (30, False)])
def test_a_request_that_waited_during_a_pause_has_used_up_its_lease(pause_s, holds, is_timer_first):
    engine = live_engine(1)
    [offer] = _offers(engine.on_timer(0))
    if is_timer_first:
        engine.on_timer(pause_s * S)
    engine.on_message(_request(offer, type=LIVE), pause_s * S)
    assert (engine.lease_end_ns(KEY) > pause_s * S, engine.lease_end_ns(KEY) > 15 * S) == (holds, False)


def test_an_attempt_waits_for_the_leases_of_processes_that_may_be_alive():
    world = World()
    world.run(world.realtime.demand(frozenset({BTC}), now_ns=world.now_ns))

    def waits_s(epoch, after_s):
        """Return the wait of a new process, if the one before it has ended and if that is unknown."""
        world.advance(after_s)
        world.offer(slot_type=work_pb2.WorkerReady.REALTIME, ingestor_epoch=epoch)
        world.run(world.work.assign(world.now_ns))
        return [takeover_wait_ns(world.sent[-1].message.realtime, ended_epoch=one) / S for one in (epoch - 1, 0)]

    assert [waits_s(1, 0), waits_s(2, 5), waits_s(3, 1), waits_s(4, 15)] == [[0, 0], [0, 11], [15, 15], [0, 0]]


def test_a_request_for_an_offer_made_after_a_pause_has_its_whole_lease():
    engine = live_engine(1)
    engine.on_message(_request(_offers(engine.on_timer(0))[0], type=LIVE), 0)
    [offer] = _offers(engine.on_timer(90 * S))
    engine.on_message(_request(offer, attempt=2, type=LIVE), 90 * S + 1)
    assert engine.lease_end_ns(JobKey("a", 2)) > 104 * S


def test_only_the_answer_to_its_own_heartbeat_renews_a_lease():
    engine = live_engine(1)
    [offer] = _offers(engine.on_timer(0))
    of_an_offer = work_pb2.BrokerPing(broker_epoch=1, names_leases=True)
    engine.on_message(of_an_offer, 0)
    engine.on_message(_request(offer, type=LIVE), 0)
    for seconds in range(12):
        engine.on_timer(seconds * S)
        engine.on_message(of_an_offer, seconds * S)
    assert (engine.is_confirmed(KEY), engine.lease_end_ns(KEY) > 15 * S) == (False, False)
    renewed = work_pb2.RenewedLease(job_id=KEY.job_id, attempt=KEY.attempt, sent_at=5 * S)
    engine.on_message(work_pb2.BrokerPing(broker_epoch=1, names_leases=True, renewed=renewed), 12 * S)
    assert (engine.is_confirmed(KEY), engine.lease_end_ns(KEY) > 20 * S - 1, engine.lease_end_ns(KEY) > 20 * S) == (
        True,
        True,
        False,
    )


def test_the_first_logged_trade_is_reported_at_once_and_later_ones_in_their_turn():
    engine = live_engine(1)
    engine.on_message(_request(_offers(engine.on_timer(0))[0], type=LIVE), 0)

    def reported(trade_id, now_ns):
        engine.on_progress(KEY, rows=1, last_event_ns=1, logged=LoggedPosition(trade_id, 1, 1))
        sent = [command.message for command in engine.on_timer(now_ns)]
        return [one.last_logged_trade_id for one in sent if isinstance(one, work_pb2.WorkHeartbeat)]

    assert [reported("7", S), reported("8", 2 * S), reported("9", 6 * S)] == [["7"], [], ["9"]]


def test_the_manager_counts_the_slots_that_are_not_on_offer_too():
    engine = live_engine(10_000)
    world = World()
    for offer in _offers(engine.on_timer(0)):
        world.run(world.work.handle(offer, (b"route",), now_ns=world.now_ns))
    assert engine.free_slots == 10_000
    assert len(world.broker.slots) == LIVE_OFFERS_MAX
    assert world.broker.slots.counts(work_pb2.WorkerReady.REALTIME) == {"BINANCE": 10_000}
