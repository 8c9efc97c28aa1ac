"""Released names have the same effect as the current ones."""

import pytest

import relay_client
from relay.config import load_settings
from relay.observability import Counters
from relay.observability.released import RELEASED_METRICS


def test_released_module_paths_import_the_same_classes():
    from relay_client.settings import ClientSettings

    from relay_client.history import Bar, History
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


def test_moved_engine_modules_import_by_their_released_paths():
    from ingestors.engine.batches import BatchLimits
    from relay_client.engine.live_values import Loss
    from relay_client.engine.tick_feed import TickFeed

    assert BatchLimits.__module__ == "ingestors.engine.history.batches"
    assert Loss is relay_client.Loss
    assert TickFeed.on_tick is TickFeed.on_timer


def test_the_file_reader_imports_by_its_released_path():
    from relay.recordings.reader import RecordedFile

    from relay.files.reader import MarketFile

    assert RecordedFile is MarketFile


def test_the_sink_and_the_replay_import_by_their_released_names():
    from spark_jobs.archive.job import ArchiveJob

    from ingestors.simulation.replay import Recording, ReplayedMarket
    from spark_jobs.sink.job import SinkJob

    assert (ArchiveJob, Recording) == (SinkJob, ReplayedMarket)
