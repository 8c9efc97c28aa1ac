"""Feeds of each ordering strategy go on, live and in the tables: through `relay restart`, and with a standby."""

import threading
import time
from collections import defaultdict
from contextlib import closing, contextmanager
from itertools import pairwise

import pytest

from relay.model.times import format_ns
from relay_client import Gap, Tick
from tests.e2e.conftest import BUSY_TICKERS, drive_busy_markets
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_200)]

TICKERS = BUSY_TICKERS
KINDS = ("tick", "book", "quote")
INGESTORS = ("ingestor", "ingestor-2")


@pytest.fixture(scope="module", params=["embedded", "kafka"])
def platform(request, tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        drive_busy_markets(patch)
        running = Platform(tmp_path_factory.mktemp("data"), "--event-log", request.param, "--ingestors", "2")
    with closing(running):
        yield running


@contextmanager
def _recorded(platform, *, standby=False):
    platform.wait_ready()
    with platform.client() as client:
        for ticker in TICKERS:
            client.recordings.add(ticker, kinds=KINDS, standby=standby)
        try:
            yield client
        finally:
            for ticker in TICKERS:
                client.recordings.remove(ticker)


@contextmanager
def _losing_nothing(client):
    """Check that each trade of the block's time is delivered once, and that the tables have all of that time."""
    received = defaultdict(list)
    with client.subscribe(TICKERS, timeout=180) as subscription:
        threading.Thread(target=_collect, args=(subscription, received), daemon=True).start()
        for ticker in TICKERS:
            wait_until(lambda t=ticker: len(received[t]) > 20, what=f"trades of {ticker}", deadline_s=180)
        began_ns = time.time_ns()
        wait_until(
            lambda: _is_stored_after(client, began_ns), what="stored rows of every feed", deadline_s=240, every_s=2
        )
        received[Gap].clear()
        start_ns = time.time_ns()
        yield
        end_ns = time.time_ns()
        wait_until(lambda: all(received[t][-1].time_ns > end_ns for t in TICKERS), what="later trades", deadline_s=180)
        wait_until(lambda: all(_is_whole(received[t]) for t in TICKERS), what="each trade once", deadline_s=180)
    assert received[Gap] == []
    wait_until(lambda: _is_stored_after(client, end_ns), what="later rows of every feed", deadline_s=240, every_s=2)
    try:
        wait_until(lambda: not _missing(client, start_ns, end_ns), what="no hole", deadline_s=120, every_s=2)
    except AssertionError as error:
        raise AssertionError(f"the tables lack {_missing(client, start_ns, end_ns)}") from error


def _collect(subscription, into):
    for item in subscription.items():
        into[item.ticker if isinstance(item, Tick) else type(item)].append(item)


def _is_whole(ticks):
    # The feed may have been filling an earlier gap when the subscription began.
    first = next(int(tick.trade_id) for tick in ticks if not tick.backfill)
    ids = sorted(number for tick in list(ticks) if (number := int(tick.trade_id)) >= first)
    return all(later == earlier + 1 for earlier, later in pairwise(ids))


def _reads(client):
    return [(ticker, read) for ticker in TICKERS for read in (client.ticks, client.book_updates, client.quotes)]


def _is_stored_after(client, time_ns):
    return all(len(read(ticker, start=format_ns(time_ns))) for ticker, read in _reads(client))


def _missing(client, start_ns, end_ns):
    within = {"start": format_ns(start_ns), "end": format_ns(end_ns)}
    return [(ticker, read.__name__, hole) for ticker, read in _reads(client) for hole in read(ticker, **within).missing]


def _pids(platform):
    return {name: part["pid"] for name, part in platform.parts().items()}


def _wait_for_standbys(client):
    def is_ready():
        return all(not one.feeds_without_standby and not one.problems for one in client.recordings.list())

    wait_until(is_ready, what="a standby for every feed", deadline_s=240, every_s=1)


def test_every_part_is_replaced_and_nothing_is_missing_or_doubled(platform):
    with _recorded(platform) as client, _losing_nothing(client):
        before = _pids(platform)
        done = platform.command("restart", deadline_s=800)
        assert done.returncode == 0, done.stdout + done.stderr
    after = _pids(platform)
    assert after.keys() == before.keys()
    assert [name for name in after if after[name] == before[name]] == ["simulation"]
    handovers = sum(platform.counters(name).get("live.handovers.whole", 0) for name in INGESTORS)
    assert handovers >= len(TICKERS) * len(KINDS)


def test_standbys_take_over_from_a_killed_ingestor_and_nothing_is_missing_or_doubled(platform):
    with _recorded(platform, standby=True) as client, _losing_nothing(client):
        # Either may have the feeds.
        for name in INGESTORS:
            _wait_for_standbys(client)
            killed = _pids(platform)[name]
            platform.kill(name)
            wait_until(lambda n=name, k=killed: _pids(platform)[n] not in (None, k), what=f"a new {name}")
            wait_until(lambda n=name: platform.counters(n).get("live.tickers"), what="its standbys", deadline_s=240)
        _wait_for_standbys(client)


def test_a_change_that_needs_a_stop_is_refused_before_anything_is_touched(platform, monkeypatch):
    platform.wait_ready()
    before = _pids(platform)
    monkeypatch.setenv("RELAY_UP_SEED", "7")
    done = platform.command("restart")
    assert done.returncode == 2
    assert "a change of up.seed from 1 to 7 needs a stop" in done.stderr
    assert _pids(platform) == before
