"""A busy platform whose log, catalog and exchange fail in a seeded random order ends up with the exchange's data."""

import contextlib
import random
import sqlite3
import time
from decimal import Decimal
from itertools import pairwise

import pytest

from ingestors.simulation.candle_conventions import volume_with_float_noise
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.records import VisibilityCutoff
from ingestors.simulation.server import SimulatedExchange
from relay.model.ranges import Range
from relay.model.scaled import from_scaled
from relay.model.times import parse_iso_ns
from relay.supervisor.settings import UpSettings
from relay_client import when
from tests.e2e.conftest import BUSY_RATE, BUSY_SINCE_NS, BUSY_TICKERS
from tests.support.platform import MINUTE_NS
from tests.support.processes import wait_until
from tests.support.seeds import new_seeds

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(3_600)]

SECOND_NS = 10**9
PERIOD = 2
SILENCE_NS = 2 * SECOND_NS
# The catalog is an SQLite file: it is paused by a lock, and killed together with the process that commits to it.
FAULTS = [(how, part) for how in ("pause", "kill") for part in ("kafka", "history", "simulation")]


class Truth:
    """What the simulated exchange serves for a ticker."""

    def __init__(self, ticker):
        symbol, _, exchange = ticker.rpartition(".")
        api = "binance-usdm" if ":" in symbol and exchange == "BINANCE" else exchange.lower()
        self._source = SimulatedExchange(seed=UpSettings.model_fields["seed"].default).markets(api)[symbol]
        self.book = self._source.book
        self._has_float_volumes = exchange == "COINBASE"
        self._source.drive(BUSY_RATE, from_ns=BUSY_SINCE_NS)
        self._price, self._size = self._source.listing.price_decimals, self._source.listing.size_decimals

    def ticks(self, span):
        trades = self._source.trades(self._source.position_at(span.start_ns), self._source.position_at(span.end_ns))
        return [
            (t.trade_id, from_scaled(t.price_units, self._price), from_scaled(t.size_units, self._size)) for t in trades
        ]

    def level(self):
        """Return a price that the next minute's trades cross, and that none of them has."""
        now_ns = time.time_ns()
        prices = sorted(price for _, price, _ in self.ticks(Range(now_ns, now_ns + MINUTE_NS)))
        return prices[len(prices) // 2] + Decimal(5).scaleb(-self._price - 1)

    def events(self, level, span):
        """Return the ids of the trades that cross a level, and the times at which a silence is full."""
        first, end = self._source.position_at(span.start_ns), self._source.position_at(span.end_ns)
        pairs = list(pairwise(self._source.trades(first - 1, end)))
        units = level.scaleb(self._price)
        crossings = [b.trade_id for a, b in pairs if (a.price_units > units) != (b.price_units > units)]
        return [crossings, [a.time_ns + SILENCE_NS for a, b in pairs if b.time_ns - a.time_ns >= SILENCE_NS]]

    def bars(self, period, span):
        found = self._source.candles(
            FixedGrid(period), start_ns=span.start_ns, end_ns=span.end_ns, visible=VisibilityCutoff(span.end_ns)
        )
        return [
            (
                c.start_ns // SECOND_NS,
                *(
                    from_scaled(units, self._price)
                    for units in (c.open_units, c.high_units, c.low_units, c.close_units)
                ),
                self._volume(c, is_fetched=period != PERIOD),
                False,
            )
            for c in found
        ]

    def _volume(self, candle, *, is_fetched):
        noisy = volume_with_float_noise(self._source.listing, candle) if is_fetched and self._has_float_volumes else ""
        return Decimal(noisy) if noisy else from_scaled(candle.volume_units, self._size)


def bars_of(table):
    names = ("open", "high", "low", "close", "volume", "incomplete")
    return [
        (int(row["start"].timestamp()), *(row[name] for name in names)) for row in table.to_pylist() if row["volume"]
    ]


def ticks_of(table):
    return [(row["trade_number"], row["price"], row["amount"]) for row in table.to_pylist()]


class Watched:
    """A price alert and a silence alert on one ticker."""

    def __init__(self, client, ticker, truth):
        self.level, self._fired = truth.level(), []
        patterns = (when(ticker).crosses(self.level), when(ticker).silent_for(f"{SILENCE_NS // SECOND_NS}s"))
        self.triggers = [client.triggers.register(pattern, timeout=180) for pattern in patterns]
        self.stream = client.triggers.events(self.triggers)

    def events(self, span):
        while (event := self.stream.next(timeout=0)) is not None:
            self._fired.append(event)
        crossings, silences = (
            [e for e in self._fired if e.trigger_id == one.trigger_id and span.start_ns <= e.fired_at_ns < span.end_ns]
            for one in self.triggers
        )
        return [sorted(int(e.matched[-1].trade_id) for e in crossings), [e.fired_at_ns for e in silences]]


@contextlib.contextmanager
def failing(platform, how, part):
    wait_until(lambda: platform.is_ready(part), what=f"{part} to run", deadline_s=300)
    if how == "kill":
        pid = platform.parts()[part]["pid"]
        platform.kill(part)
        yield
        wait_until(lambda: platform.parts()[part]["pid"] != pid, what=f"the supervisor to notice {part}")
    elif part == "history":
        with contextlib.closing(sqlite3.connect(platform.folder / "lake" / "catalog.db", timeout=120)) as catalog:
            catalog.execute("BEGIN EXCLUSIVE")
            yield
    else:
        with platform.stopped(part):
            yield


def until_traded(truth, count):
    """An outage lasts until the market has moved on by some trades."""
    began_ns = time.time_ns()
    wait_until(lambda: len(truth.ticks(Range(began_ns, time.time_ns()))) >= count, what="trades", deadline_s=600)


def assert_becomes(read, expected, what):
    with contextlib.suppress(AssertionError):
        wait_until(lambda: read() == expected, what=what, deadline_s=300, every_s=0.5)
    assert read() == expected, what


def next_boundary_ns():
    return (time.time_ns() // (PERIOD * SECOND_NS) + 1) * PERIOD * SECOND_NS


@pytest.mark.parametrize(
    ("seed", "rounds", "trades_max"),
    [
        pytest.param(1, 1, 80, marks=pytest.mark.release),
        *(pytest.param(seed, 3, 800, marks=pytest.mark.soak) for seed in new_seeds(3)),
    ],
)
def test_history_ticks_bars_and_trigger_events_equal_the_exchanges_after_random_failures(
    platform, seed, rounds, trades_max
):
    platform.wait_ready()
    chance, lake = random.Random(seed), platform.lake()
    truths = {ticker: Truth(ticker) for ticker in BUSY_TICKERS}
    faults = [fault for _ in range(rounds) for fault in chance.sample(FAULTS, len(FAULTS))]
    topics = [f"{ticker}|{kind}" for ticker in BUSY_TICKERS for kind in ("tick", f"ohlc:{PERIOD}")]
    with platform.client() as client, client.subscribe(topics, timeout=180):
        watched = {ticker: Watched(client, ticker, truth) for ticker, truth in truths.items()}
        since = Range(time.time_ns(), 4 * 10**18)
        wait_until(
            lambda: all(len(lake.read_bars(ticker, PERIOD, within=since)) for ticker in BUSY_TICKERS),
            what="the first bar of every ticker",
            deadline_s=300,
            every_s=0.5,
        )
        start_ns, requests = next_boundary_ns(), []
        for index, fault in enumerate(faults):
            first_ns = parse_iso_ns("2025-01-01") + (seed % 40 * 100 + index) * 60 * MINUTE_NS
            ticker, span = chance.choice(BUSY_TICKERS), Range(first_ns, first_ns + 30 * MINUTE_NS)
            with failing(platform, *fault):
                requests.append((ticker, span, platform.submit(ticker, span)))
                until_traded(truths[BUSY_TICKERS[0]], chance.randint(1, trades_max))
        platform.wait_ready()
        # A trade after the last failure shows that the ticker is served again.
        for truth in truths.values():
            until_traded(truth, 1)
        live = Range(start_ns, next_boundary_ns())

        for ticker, span, request_id in requests:
            outcome = platform.outcome(request_id, deadline_s=600)
            assert outcome.status == outcome.OK, outcome
            assert bars_of(lake.read_bars(ticker, 60, within=span)) == truths[ticker].bars(60, span)
        for ticker, truth in truths.items():
            assert_becomes(
                lambda t=ticker: ticks_of(lake.read_ticks(t, within=live)), truth.ticks(live), f"ticks of {ticker}"
            )
            assert_becomes(
                lambda t=ticker: bars_of(lake.read_bars(t, PERIOD, within=live)),
                truth.bars(PERIOD, live),
                f"bars of {ticker}",
            )
            alerts = watched[ticker]
            assert_becomes(lambda a=alerts: a.events(live), truth.events(alerts.level, live), f"events of {ticker}")
            for trigger in alerts.triggers:
                client.triggers.cancel(trigger)
