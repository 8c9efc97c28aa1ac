"""What the HTTP API says about prices that are invented and firings that are late."""

import pytest

from relay.model.times import format_ns
from relay.tables.rows.imported import ImportMark
from relay.tables.upkeep.simulated_rows import SimulatedRows
from relay_client import when
from tests.integration.relay_client.test_triggers import Desk
from tests.support.client_world import BTC, minutes, ready_world
from tests.support.processes import wait_until
from tests.support.web import web_server

QUERY = {"ticker": BTC, "start": format_ns(minutes(0, 5).start_ns), "end": format_ns(minutes(0, 5).end_ns)}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("world"), simulated=True) as running:
        yield running


@pytest.fixture(scope="module")
def http(world, tmp_path_factory):
    with web_server(world.ports, tmp_path_factory.mktemp("web")) as client:
        yield client


def test_every_format_has_the_header_until_an_import_has_removed_the_simulated_rows(world, http):
    def header(route, form):
        return http.get(route, params=QUERY | {"format": form}).raise_for_status().headers["Relay-Simulated"]

    world.manager.store(minutes(0, 5))
    for route in ("/api/history", "/api/ticks"):
        assert [header(route, form) for form in ("json", "csv", "arrow", "parquet")] == ["true"] * 4
    assert http.get("/api/simulated", params={"ticker": BTC}).json() == {"stored": True, "live": True}
    SimulatedRows(world.tables).mark({BTC: ImportMark(is_clean=True)})
    assert header("/api/history", "csv") == "false"
    assert http.get("/api/simulated", params={"ticker": BTC}).json() == {"stored": False, "live": True}


def test_a_firing_has_its_pattern_and_is_marked_as_late_and_simulated(world, http):
    desk = Desk(world)
    with world.client() as client:
        trigger = client.triggers.register(when(BTC).crosses("1"))
    desk.fire(trigger.trigger_id, 1)
    desk.fire(trigger.trigger_id, 2, is_late=True)
    wait_until(lambda: len(http.get("/api/firings").json()) == 2, what="both firings")
    assert [one["is_late"] for one in http.get("/api/firings").json()] == [True, False]
    described = {(one["pattern"], one["is_simulated"]) for one in http.get("/api/firings").json()}
    assert described == {(f"{BTC} crosses 1", True)}
