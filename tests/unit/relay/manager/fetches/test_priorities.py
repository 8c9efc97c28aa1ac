"""No fetch waits for a slot behind another priority, and waiting is no lack of progress."""

import random
from collections import Counter

import pytest

from relay.manager.engine.exchange_schedule import ExchangeSchedule
from relay.manager.markets.symbols import SymbolService
from relay.manager.reports import market_list_status
from relay.model.ranges import Range, from_wire, intersect, union
from relay.protocol.fetches import RUNNING_MIN
from relay.supervisor.status_page import part_warnings, verdict
from tests.support.seeds import seeds
from tests.unit.relay.manager.fetches.fetching import Fetching
from tests.unit.relay.manager.recordings.test_recordings import DAY
from tests.unit.relay.manager.world import BTC, MINUTE, NOW, SECOND, World


def test_every_priority_starts_beside_a_backfill_which_goes_on_undisturbed():
    desk = Fetching()
    desk.backfill()
    backfill = desk.key_of("BACKFILL")
    desk.trades(Range(NOW - 90 * DAY, NOW - 60 * DAY))
    desk.bars()
    desk.ask("ADD", BTC, periods=[3_600], since=NOW - 9 * DAY)
    desk.settle(5)
    desk.tables.holes[BTC, "tick"].append(Range(NOW + MINUTE, NOW + 2 * MINUTE))
    desk.settle(240)
    assert desk.running() == ["BACKFILL", "LONG_REQUEST", "REQUEST", "UPDATE", "REPAIR"]
    assert (desk.key_of("BACKFILL"), len(desk.started)) == (backfill, 5)


def test_a_repair_starts_although_a_backfill_has_as_many_jobs_as_an_exchange_may():
    desk = Fetching()
    desk.backfill()
    desk.finish("BACKFILL")
    assert (len(desk.table.jobs), desk.running()) == (8, ["BACKFILL"])
    missed = Range(NOW + MINUTE, NOW + 2 * MINUTE)
    desk.tables.holes[BTC, "tick"].append(missed)
    desk.settle(240)
    assert desk.table.jobs[desk.key_of("REPAIR").job_id].fetch == missed


@pytest.mark.parametrize("seed", seeds(1, 2, new=20))
def test_no_priority_starves_or_takes_the_slots_of_the_others(seed):
    chance = random.Random(seed)
    desk = Fetching()
    desk.backfill(days=300)
    for step in range(80):
        action = chance.random()
        if action < 0.3:
            desk.bars(step, step + 1)
        elif action < 0.5:
            desk.trades(Range(NOW - (401 + step) * DAY, NOW - (400 + step) * DAY))
        elif action < 0.55:
            desk.restart()
            desk.settle(10)
        else:
            desk.finish(chance.choice(desk.running()))
        wanted = Counter(job.priority for job in desk.table.jobs.values() if job.state in ("queued", "dispatched"))
        for priority, least in RUNNING_MIN.items():
            assert min(least, wanted[priority]) <= desk.running().count(priority.name) <= least + 1


def test_a_waiting_backfill_skips_what_a_request_has_fetched_meanwhile():
    desk = Fetching()
    desk.backfill()
    desk.finish("BACKFILL")
    day = next(job.fetch for job in desk.table.jobs.values() if job.state == "queued")
    part = Range(day.start_ns + MINUTE, day.start_ns + 9 * MINUTE)
    desk.trades(part)
    desk.finish("REQUEST")
    desk.finish("BACKFILL")
    assert list(from_wire(desk.started[desk.key_of("BACKFILL")].covered)) == [part]


def test_waiting_for_a_limit_or_a_slot_is_not_counted_but_doing_nothing_is():
    desk = Fetching(reserved=0)
    first = desk.bars(0, 1)
    second = desk.bars(1, 2)
    key = desk.key_of("REQUEST")
    desk.ingestor.on_activity(key, waits_for="the rate limit of BINANCE", downloaded_bytes=0)
    desk.settle(2_000)
    assert desk.reason_of(first) == "it waits for the rate limit of BINANCE"
    assert desk.reason_of(second) == f"it waits behind the 1m bars of {BTC} (fetch {first.job_id[:8]})"
    desk.ingestor.on_activity(key, waits_for="", downloaded_bytes=0)
    desk.settle(880)
    assert not desk.published
    desk.settle(880)
    assert {name: end.error_code for name, end in desk.published.items()} == {first.request_id: "DEADLINE"}


def test_a_download_is_progress_until_it_stands_still():
    desk = Fetching()
    asked = desk.bars()
    for size in range(1, 5):
        desk.ingestor.on_activity(desk.key_of("REQUEST"), waits_for="", downloaded_bytes=size)
        desk.settle(600)
    assert not desk.published
    desk.settle(400)
    assert desk.published[asked.request_id].error_code == "DEADLINE"


def test_a_request_outlasts_a_ban():
    desk = Fetching()
    asked = desk.bars()
    ban = {"exchange": "BINANCE", "duration_ns": 4_000 * SECOND, "now_ns": desk.now_ns}
    desk.follow(desk.ingestor.on_banned(desk.key_of("REQUEST"), **ban))
    desk.settle(3_990)
    assert desk.reason_of(asked).startswith("it waits for a ban by BINANCE to end at 2023-")
    desk.settle(20)
    desk.finish("REQUEST")
    assert not desk.published[asked.request_id].missing


def test_a_request_without_an_ingestor_times_out_and_says_so():
    desk = Fetching()
    desk.ingestor.drain(desk.now_ns, within_ns=None)
    asked = desk.bars()
    desk.settle(905)
    assert "it waits for an ingestor that serves BINANCE" in desk.published[asked.request_id].error_message


def test_status_names_an_exchange_whose_market_list_hangs_or_fails():
    world = World()
    ids = iter("ab")
    symbols = SymbolService(world.table, world.exchanges, lambda: next(ids), ExchangeSchedule(DAY, now_ns=NOW))

    def status(stored=()):
        part = {"name": "manager", "health": "ready"}
        part |= market_list_status(symbols.failures(["BINANCE"], now_ns=world.now_ns), stored)
        return verdict([part]).removesuffix(
            ": every part is ready, and reports no failing feed or recording"
        ), part_warnings(part)

    world.run(symbols.refresh("BINANCE", world.now_ns))
    data = world.dispatch()
    assert status() == ("ok", [])
    world.now_ns += 30 * SECOND
    assert status() == ("not ok: manager (no market list: BINANCE)", ["BINANCE has no market list: no answer has come"])
    world.complete(data, "BLOCKED", "HTTP 451")
    symbols.ended(world.ended[-1], now_ns=world.now_ns)
    assert status()[1] == ["BINANCE has no market list: BLOCKED: HTTP 451"]
    assert status(["BINANCE"]) == ("ok", ["the market list of BINANCE could not be renewed: BLOCKED: HTTP 451"])
    world.run(symbols.refresh("BINANCE", world.now_ns))
    world.complete(world.dispatch())
    symbols.ended(world.ended[-1], now_ns=world.now_ns)
    assert status() == ("ok", [])


@pytest.mark.parametrize("is_downloading", [False, True])
def test_a_backfill_leaves_its_time_to_a_long_request_for_the_same_trades(is_downloading):
    desk = Fetching()
    desk.backfill(days=3)
    desk.finish("BACKFILL")
    running = desk.table.jobs[desk.key_of("BACKFILL").job_id]
    desk.table.reports[running.job_id].downloaded_bytes = int(is_downloading)
    asked = Range(running.fetch.start_ns + 30 * MINUTE, running.fetch.start_ns + 120 * MINUTE)
    desk.trades(asked)
    desk.settle(10)
    assert (running.job_id in desk.table.jobs) == is_downloading
    fetched = []
    while own := [priority for priority in desk.running() if priority != "LONG_REQUEST"]:
        fetched.append(desk.table.jobs[desk.key_of(own[0]).job_id].fetch)
        desk.finish(own[0])
    assert bool(intersect(asked, union(fetched))) == is_downloading
    desk.finish("LONG_REQUEST")
    assert desk.tables.holes[BTC, "tick"] == [Range(0, NOW - 3 * DAY)]
