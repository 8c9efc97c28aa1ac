"""`relay restart` replaces every part while feeds of each ordering strategy go on, live and in the tables."""

import threading
import time
from collections import defaultdict
from itertools import pairwise

import pytest

from relay.protocol.times import format_ns
from relay_client import Gap, Tick
from tests.e2e.conftest import BUSY_TICKERS
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

TICKERS = BUSY_TICKERS
KINDS = ("tick", "book", "quote")


def _pids(platform):
    return {name: part["pid"] for name, part in platform.parts().items()}


def _collect(subscription, into):
    for item in subscription.items():
        into[item.ticker if isinstance(item, Tick) else type(item)].append(item)


def _missing(client, start_ns, end_ns):
    within = {"start": format_ns(start_ns), "end": format_ns(end_ns)}
    reads = (client.ticks, client.book_updates, client.quotes)
    return [
        (ticker, read.__name__, hole) for ticker in TICKERS for read in reads for hole in read(ticker, **within).missing
    ]


@pytest.fixture
def recording(platform):
    platform.wait_ready()
    with platform.client() as client:
        for ticker in TICKERS:
            client.recordings.add(ticker, kinds=KINDS)
        yield client
        for ticker in TICKERS:
            client.recordings.remove(ticker)


@pytest.mark.release
def test_every_part_is_replaced_and_nothing_is_missing_or_doubled(platform, recording):
    client = recording
    received = defaultdict(list)
    before = _pids(platform)
    with client.subscribe(TICKERS, timeout=60) as subscription:
        threading.Thread(target=_collect, args=(subscription, received), daemon=True).start()
        for ticker in TICKERS:
            client.book(ticker, timeout=120)
            wait_until(lambda t=ticker: len(client.quotes(t, last="1m")), what="stored quotes", deadline_s=180)
            wait_until(lambda t=ticker: len(received[t]) > 20, what=f"trades of {ticker}", deadline_s=120)
        received[Gap].clear()
        start_ns = time.time_ns()
        done = platform.command("restart", deadline_s=800)
        assert done.returncode == 0, done.stdout + done.stderr
        end_ns = time.time_ns()
        wait_until(lambda: all(received[t][-1].time_ns > end_ns for t in TICKERS), what="later trades", deadline_s=120)

        def is_whole(ticker):
            # The feed may have been filling an earlier gap when the subscription began.
            first = next(int(tick.trade_id) for tick in received[ticker] if not tick.backfill)
            ids = sorted(number for tick in list(received[ticker]) if (number := int(tick.trade_id)) >= first)
            return all(later == earlier + 1 for earlier, later in pairwise(ids))

        wait_until(lambda: all(map(is_whole, TICKERS)), what="each trade once", deadline_s=120)
    after = _pids(platform)
    assert after.keys() == before.keys()
    assert [name for name in after if after[name] == before[name]] == ["simulation"]
    assert received[Gap] == []
    assert platform.counters("ingestor")["live.handovers.whole"] >= len(TICKERS) * len(KINDS)
    wait_until(lambda: not _missing(client, start_ns, end_ns), what="all of that time in the tables", deadline_s=180)


def test_a_change_that_needs_a_stop_is_refused_before_anything_is_touched(platform, monkeypatch):
    platform.wait_ready()
    before = _pids(platform)
    monkeypatch.setenv("RELAY_UP_SEED", "7")
    done = platform.command("restart")
    assert done.returncode == 2
    assert "a change of up.seed from 1 to 7 needs a stop" in done.stderr
    assert _pids(platform) == before
