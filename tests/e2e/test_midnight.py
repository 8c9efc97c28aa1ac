"""A platform records across midnight UTC, verifies the day by itself, and sends the daily line."""

import time
from contextlib import closing

import pytest

from relay.model.times import format_ns
from tests.support.platform import Platform
from tests.support.processes import wait_until
from tests.support.servers.webhook import webhook
from tests.support.shifted_clock import ShiftedClock

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_200)]

TICKER = "SOL/USDT.BINANCE"
HOUR_S = 3_600
DAY_S = 24 * HOUR_S
SLOW = {"deadline_s": 300, "every_s": 1}


def test_a_recorded_day_is_verified_in_its_night_and_the_daily_line_is_sent(tmp_path):
    """The clock skips the waits before and after midnight. The night has its default schedule."""
    # In the past, so that no file looks old enough to be removed, whatever the real time of day is.
    midnight_s = (int(time.time()) // DAY_S - 1) * DAY_S
    evening_s = midnight_s - HOUR_S // 2
    date = format_ns(evening_s * 10**9)[:10]
    clock = ShiftedClock(tmp_path, evening_s)

    def trades(start_s, end_s):
        return client.ticks(TICKER, start=start_s, end=end_s, unit="s")

    def drive(per_second):
        platform.simulation(
            "/control/drive", {"exchange": "binance", "symbols": ["SOL/USDT"], "per_second": per_second}
        )

    def lines():
        return [f"{one['title']}: {one['message']}" for one in hook.taken]

    with webhook() as hook, closing(started(tmp_path / "data", clock, hook)) as platform, platform.client() as client:
        client.symbols(exchange="BINANCE", timeout=300)
        # Before the feed starts: it would receive the trades of the skipped time late, which verification reports.
        clock.set(midnight_s - 20)
        client.recordings.add(TICKER, kinds=["trades"], since=format_ns(evening_s * 10**9))
        drive(5)
        wait_until(lambda: not trades(evening_s, midnight_s + 1).missing, what="all trades until the new day", **SLOW)
        drive(0)
        assert not client.checks.verdicts(TICKER)

        clock.set(midnight_s + HOUR_S)
        client.history(TICKER, start=evening_s, end=midnight_s, unit="s", period="1m", timeout=300)
        clock.set(midnight_s + 2 * HOUR_S)
        wait_until(lambda: any(f"The relay's day: {date}" in one for one in lines()), what="the daily line", **SLOW)

        stored = trades(evening_s, midnight_s)
        [day] = [one for one in client.checks.verdicts(TICKER) if one.kind == "tick"]
        assert (day.verdict, day.rows, day.digest) == ("agrees", len(stored), stored.digest)
        # The machine's own disk may be nearly full.
        [line] = [one for one in lines() if not one.startswith("The relay's disk")]
        assert f"{len(stored):,} rows" in line
        assert not any(part["deaths"] for part in platform.parts().values())


def started(folder, clock, hook):
    settings = {"RELAY_UP_NOTIFY_URLS": hook.url, "RELAY_UP_NOTIFY_DAILY": "true", "RELAY_UP_EXCHANGES": "BINANCE"}
    # The night should compare raw messages too, which are not kept of a simulation by default.
    settings["RELAY_INGESTOR_RAW_DAYS"] = "2"
    with pytest.MonkeyPatch.context() as patch:
        for name, value in (clock.environment | settings).items():
            patch.setenv(name, value)
        return Platform(folder, "--event-log", "embedded")
