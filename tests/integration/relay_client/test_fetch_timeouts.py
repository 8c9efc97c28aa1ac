"""How long a fetch may take: by a ccxt program's timeout, or by the size that the platform has estimated."""

import time
from types import SimpleNamespace

import pytest

from relay.model.periods import MILLISECOND_NS
from relay.protocol.v1.request_pb2 import HistoryReadyNotification
from relay_client.ccxt import attach
from relay_client.connection.context import Deadline
from relay_client.stored import fetching
from tests.support.client_world import BTC, minutes, ready_world


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("fetch_timeouts")) as running:
        yield running


@pytest.fixture
def client(world):
    with world.client() as opened:
        yield opened
    world.manager.hold.clear()


def _attached(client, options):
    exchange = attach(pytest.importorskip("ccxt").binance(options), client=client, simulated=True)
    market = {"id": "BTCUSDT", "symbol": "BTC/USDT", "base": "BTC", "quote": "USDT", "type": "spot", "spot": True}
    exchange.set_markets([exchange.safe_market_structure(market)])
    return exchange


def test_a_ccxt_call_ends_at_its_timeout_and_a_later_one_gets_the_rows(world, client):
    ccxt = pytest.importorskip("ccxt")
    exchange = _attached(client, {})
    since = minutes(0, 3).start_ns // MILLISECOND_NS
    world.manager.hold.set()
    exchange.timeout = 1_000
    with pytest.raises(ccxt.RequestTimeout):
        exchange.fetch_ohlcv("BTC/USDT", "1m", since, 3)
    world.manager.hold.clear()
    exchange.timeout = 600_000
    assert len(exchange.fetch_ohlcv("BTC/USDT", "1m", since, 3)) == 3


@pytest.mark.parametrize(("options", "seconds"), [({}, 120), ({"timeout": 600_000}, 600)])
def test_only_the_default_of_ccxt_stands_for_two_minutes(client, monkeypatch, options, seconds):
    timeouts = []
    history = client.history
    monkeypatch.setattr(
        client, "history", lambda *a, **given: timeouts.append(given["timeout"]) or history(*a, **given)
    )
    _attached(client, options).fetch_ohlcv("BTC/USDT", "1m", minutes(10, 13).start_ns // MILLISECOND_NS, 3)
    assert timeouts == [seconds]


@pytest.mark.parametrize(("file_count", "cost", "seconds"), [(1, "one download", 960), (0, "no archive file", 60)])
def test_a_fetch_gets_time_for_files_by_their_count_whatever_the_words_are(
    world, client, monkeypatch, file_count, cost, seconds
):
    def end(message):
        ready = HistoryReadyNotification(request_id=message.request_id, client_id=message.client_id, cost=cost)
        ready.file_count = file_count
        world.manager._ends[message.request_id] = ready
        world.manager._emit(ready)

    timeouts = []
    monkeypatch.setattr(world.manager, "_end", end)
    monkeypatch.setattr(fetching, "time", SimpleNamespace(monotonic=lambda: 0, time_ns=time.time_ns))
    monkeypatch.setattr(fetching, "Deadline", lambda timeout_s: timeouts.append(timeout_s) or Deadline(timeout_s))
    span = minutes(20, 30)
    client.fetch_ticks(BTC, start=span.start_ns, end=span.end_ns, unit="ns")
    assert timeouts[-1] == seconds
