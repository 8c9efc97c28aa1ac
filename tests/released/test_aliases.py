"""Released names have the same effect as the current ones."""

import pickle
from importlib import import_module
from pathlib import Path

import pytest

import relay_client
from relay.config import load_settings
from relay.observability import Counters
from relay.observability.released import RELEASED_METRICS


def test_released_module_paths_import_the_same_classes():
    from relay_client.history import Bar, History
    from relay_client.settings import ClientSettings

    from relay_client.triggers import Triggers

    for found in (Bar, History, ClientSettings, Triggers):
        assert found is getattr(relay_client, found.__name__)


def test_a_released_setting_sets_its_current_name(monkeypatch):
    assert relay_client.ClientSettings(heartbeat_timeout_ms=500).beat_timeout_ms == 500
    monkeypatch.setenv("RELAY_CLIENT_BEAT_TIMEOUT_MS", "700")
    assert load_settings(relay_client.ClientSettings).heartbeat_timeout_ms == 700


@pytest.mark.parametrize("names", RELEASED_METRICS.items())
def test_a_released_metric_counts_along(names):
    current, released = (name.replace("*", "binance") for name in names)
    counters = Counters()
    counters.add(current, 3)
    assert counters.snapshot() == {current: 3, released: 3}


def test_the_transport_package_keeps_its_released_exports():
    from relay import transport

    assert (transport.Passage, transport.RingIntake, transport.redial) == (
        transport.SocketForwarder,
        transport.RingReceiver,
        transport.reconnect,
    )


@pytest.mark.parametrize("release", ["v11", "v16"])
def test_the_names_that_extensions_and_pickles_use_are_imported_from_the_current_modules(release):
    for line in (Path(__file__).parent / release / "imports.txt").read_text().splitlines():
        path, *names = line.split()
        module = import_module(path)
        assert module.__name__.replace(".", "/") in module.__file__, "it was loaded a second time"
        assert [name for name in names if not hasattr(module, name)] == [], path


def test_pickles_of_earlier_releases_find_the_values_of_live_feeds():
    assert import_module("relay_client.engine.live_values").Loss is relay_client.Loss
    assert import_module("relay_client.engine.items").Tick is relay_client.Tick


def test_a_pickle_of_0_5_0_gets_the_defaults_of_later_fields():
    written = b"\x80\x02crelay.tables.verify.testimony\nTestimony\n)\x81](Vcandles\n))Vnone\n\x88K\x00)eb."
    result = pickle.loads(written)
    assert (result.witness, result.skip_reason, result.stored_ns, result.moved) == ("candles", "none", 0, None)


def test_a_module_that_a_moved_package_lacks_is_not_found():
    with pytest.raises(ModuleNotFoundError, match=r"relay\.protocol\.kinds\.nothing"):
        import_module("relay.protocol.kinds.nothing")


def test_the_replay_imports_by_its_released_name():
    from ingestors.simulation.replay import Recording, ReplayedMarket

    assert Recording is ReplayedMarket
