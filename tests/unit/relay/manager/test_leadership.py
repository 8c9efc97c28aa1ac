"""Leases of drivers, and how peers treat terms."""

from __future__ import annotations

import pytest

from relay.config.forms import split_endpoints
from relay.errors import SettingsError
from relay.manager.engine.driver_leases import DriverLeases
from relay.protocol.leader import LeaderTracker
from relay.protocol.v1 import request_pb2, trigger_pb2, work_pb2
from relay.supervisor.planning.managers import check_manager_count, cluster_environment, cluster_ports, local_managers
from relay.supervisor.settings import UpSettings
from relay_client.engine.control.commands import SessionTimes
from relay_client.engine.control.requests import RequestTracker
from spark_jobs.triggers.definitions import TermFence


def test_a_lease_stays_with_its_holder_through_a_failover_until_it_expires_or_is_released():
    leases = DriverLeases(term=2, lease_ns=15 * 10**9, now_ns=0)

    def granted(second, holder, *names, **flags):
        return leases.answer(work_pb2.LeaderQuery(holder=holder, leases=names, **flags), now_ns=second * 10**9).lease_ms

    assert not granted(1, "standby", "bars")
    assert granted(2, "active", "bars", is_renewal=True) == 15_000
    assert not granted(16, "standby", "bars", "ticks")
    assert granted(17, "standby", "bars", "ticks")
    assert not granted(18, "active", "bars", is_renewal=True)
    assert not granted(19, "standby", release=True)
    assert granted(19, "active", "ticks")
    assert not granted(19, "active", *map(str, range(64)))
    assert not granted(19, "active", "n" * 129)
    assert granted(19, "active", "n" * 128)


def test_the_highest_term_leads_until_it_resigns_or_falls_silent():
    tracker = LeaderTracker(10)
    for manager, term, now, leader in [(0, 5, 0, 0), (1, 6, 1, 1), (0, 5, 2, 1), (2, 1, 11, 2)]:
        tracker.claim(manager, term, now)
        assert tracker.leader(now) == leader
    tracker.on_not_leader(2)
    assert tracker.leader(12) is None


def test_a_deposed_leader_cannot_revive_a_cancelled_trigger_nor_cancel_its_replacement():
    fence = TermFence()
    for action, term, counts in [
        ("CANCEL", 3, True),
        ("REGISTER", 2, False),
        ("REGISTER", 3, True),
        ("CANCEL", 2, False),
        ("REGISTER", 2, False),
        ("REGISTER", 0, True),
    ]:
        request = trigger_pb2.CEPTriggerRequest(trigger_id="a", action=action, manager_term=term)
        assert (fence.admit(request), request.manager_term) == (counts, 0)


def test_endpoints_are_split_only_before_a_scheme():
    assert split_endpoints("tcp://a:1, tcp://b:1,ipc://x,y,tcp://a:1") == ["tcp://a:1", "tcp://b:1", "ipc://x,y"]


def test_relay_up_keeps_a_cluster_whole(tmp_path):
    one, three = UpSettings(data_folder=tmp_path), UpSettings(data_folder=tmp_path, managers=3)
    assert (list(cluster_ports(one)), cluster_environment(one, *local_managers(one))) == ([], {})
    assert len({port for manager in local_managers(three) for port in manager[1:]}) == 18
    for manager in local_managers(three):
        (tmp_path / manager.name / "jobs.raft/node").mkdir(parents=True)
    check_manager_count(three)
    with pytest.raises(SettingsError, match="--managers 3"):
        check_manager_count(one)


def test_a_client_asks_again_once_for_each_new_leader():
    requests = RequestTracker(SessionTimes())
    requests.ask(1, request_pb2.SymbolQuery(), deadline_ns=10**12, now_ns=0)
    for now, (term, sent) in enumerate([(0, 1), (0, 0), (3, 1), (3, 0)]):
        requests.on_manager_term(term, now)
        assert len(requests.on_timer(now, is_subscribed=True)) == sent
