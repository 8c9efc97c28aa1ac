"""Faults that the stored rows of a market do not show by themselves, in the stored and the live form."""

from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from relay.model.kinds.derivative.value import DerivativeTicker
from relay.model.kinds.registry import DERIVATIVE
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.tables.assets import sampling
from relay.tables.assets.query import AssetQuery
from relay.tables.offsets import SourceOffsets
from relay.tables.rows.deleted import Deletion
from relay.tables.schema import COVERAGE_COLUMNS, COVERAGE_TABLE, OHLC_COLUMNS
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.writer import open_writable_tables
from relay_client import AssetWarning, Client
from relay_client.assets.flows import read_live_plan
from relay_client.assets.live_state import LiveAssetState
from relay_client.common.flow import run
from relay_client.values.feed_events import FeedState, StateChanged
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.assets.test_across import by_minute, near
from tests.support.client_world import GatewayWorld, ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.assets import HOUR, STEPS, Venue, at, store_venues, true_interest
from tests.support.stored.coverage_rows import coverage_of_fetch
from tests.support.stored.lake import bars

pytestmark = pytest.mark.filterwarnings("ignore::relay_client.AssetWarning")
STATES = ("derivative",)


class Unstated(Venue):
    """It states no interval. It settles at minute 30, and at minute 50 moves the next settlement forward."""

    def values(self, kind: str, step: int) -> dict[str, Any]:
        minute = 30 if step < 180 else 270 if step < 300 else 90
        return super().values(kind, step) | {"funding_interval_seconds": None, "funding_time_ns": at(minute)}


class Mute(Venue):
    """Its rows are numbered without a hole."""

    def rows(self, kind: str) -> pa.Table:
        rows = super().rows(kind)
        return pa.Table.from_pydict(rows.to_pydict() | {"number": range(1, len(rows) + 1)}, rows.schema)


class Frozen(Venue):
    """Its rows repeat those of minute 10."""

    def values(self, kind: str, step: int) -> dict[str, Any]:
        return super().values(kind, min(step, 60))


class Halved(Venue):
    def amount(self, coins: int, step: int) -> Decimal:
        return super().amount(coins, step) * (2 if step >= 180 else 1)


def listed_as(asset: str, size: str) -> Venue:
    return Venue(f"{asset}/USDT:USDT.GATE", size="10", kinds=STATES, listed={"contract_size": size})


WITH_CANDLES = [listed_as("HALF", "5"), listed_as("TWICE", "20"), listed_as("RIGHT", "10")]
WITH_CANDLES.append(Venue("RIGHT/USD:RIGHT.OKX", size="10", kinds=STATES))
STEADY = Unstated("STEADY/USDT:USDT.MEXC", kinds=STATES, steps=STEPS[:290])
SETTLED = Unstated("SETTLED/USDT:USDT.MEXC", kinds=STATES, hours=lambda _: 4)
VENUES = [
    *WITH_CANDLES,
    STEADY,
    SETTLED,
    listed_as("SMALL", "1"),
    listed_as("LARGE", "100"),
    *(Venue(f"{asset}/USDT:USDT.BYBIT", kinds=STATES) for asset in ("SMALL", "LARGE", "FROZEN")),
    Frozen("FROZEN/USDT:USDT.KUCOIN", kinds=STATES),
    Venue("OFF/USDT:USDT.BYBIT", kinds=STATES),
    Venue("OFF/USDT:USDT.BINANCE", kinds=STATES, steps=STEPS[30:], factor=lambda step: 1.2 if step < 60 else 1),
    Halved("SPLIT/USDT:USDT.GATE", kinds=STATES),
    Unstated("MOVED/USDT:USDT.MEXC", kinds=STATES, hours=lambda _: 4),
    Mute("MUTE/USDT:USDT.GATE", kinds=STATES, steps=[*STEPS[:61], *STEPS[121:]]),
    *(Venue(f"{asset}/USDT:USDT.BYBIT") for asset in ("LOCAL", "REMOTE")),
]


def candle(venue: Venue) -> dict[str, Any]:
    [row] = bars(range(1), ticker=venue.ticker).to_pylist()
    row |= dict.fromkeys(("open", "high", "low", "close"), venue.price(0))
    return row | {"start": at(0) // 1_000, "volume": venue.amount(10**6, 0), "quote_volume": venue.price(0) * 10**6}


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GatewayWorld]:
    with ready_world(tmp_path_factory.mktemp("doubts")) as running, running_reader(running.tables) as running.reader:
        store_venues(running.tables, VENUES)
        writer = open_writable_tables(running.tables)
        place = {"reached": SourceOffsets("history", "cluster", "bars", {0: 1}), "batch_id": 0}
        writer.merge_bars(pa.Table.from_pylist(list(map(candle, WITH_CANDLES)), OHLC_COLUMNS), **place)
        fetches = [coverage_of_fetch(venue.ticker, Range(at(0), at(1))) for venue in WITH_CANDLES]
        writer.append(COVERAGE_TABLE, pa.Table.from_pylist(fetches, COVERAGE_COLUMNS), **place)
        yield running


@pytest.fixture(scope="module")
def client(world: GatewayWorld) -> Iterator[Client]:
    with world.client() as opened:
        yield opened


@pytest.mark.parametrize("asset", ["HALF", "TWICE"])
def test_a_listed_size_that_the_exchanges_candles_contradict_gives_no_total(world: GatewayWorld, asset: str) -> None:
    with world.client(reader_endpoint=world.reader) as remote, pytest.warns(AssetWarning, match="contradicts"):
        row = by_minute(remote.across(asset, **HOUR).totals())[5]
    assert (row["total"], row["absent"]) == (None, [f"{asset}/USDT:USDT.GATE"])


def test_candles_confirm_the_sizes_of_a_linear_and_an_inverse_contract(client: Client) -> None:
    found = client.across("RIGHT", **HOUR)
    assert (by_minute(found.totals())[5]["total"], found.notices) == (near(2 * true_interest(30)), ())


@pytest.mark.parametrize(
    ("asset", "text"),
    [
        ("SMALL", "GATE has 0.1 times the open interest"),
        ("LARGE", "GATE has 10 times the open interest"),
        ("SPLIT", "GATE has 2.01 times its previous open interest"),
        ("FROZEN", "KUCOIN kept its mark price and open interest from 2024-03-01T23:40:00Z"),
        ("MUTE", "GATE had no derivative ticker for 600 s at 2024-03-01T23:50:00Z"),
    ],
)
def test_an_implausible_open_interest_is_named(client: Client, asset: str, text: str) -> None:
    [notice] = client.across(asset, **HOUR).notices
    assert text in notice


def test_a_jump_before_the_range_is_named_while_the_market_list_may_be_old(client: Client) -> None:
    [notice] = client.across("SPLIT", start=at(40), end=at(50), unit="ns").notices
    assert "GATE has 2.01 times its previous open interest at 2024-03-02T00:00:00Z" in notice
    assert client.across("SPLIT", start=at(10), end=at(20), unit="ns").notices == ()


def test_a_market_that_opens_far_off_counts_from_its_first_row_and_is_marked(client: Client) -> None:
    found = client.across("OFF", **HOUR)
    [notice] = (one for one in found.notices if one.startswith("OFF/USDT:USDT.BINANCE"))
    assert ("has diverged" in notice, by_minute(found.totals())[6]["markets"]) == (True, 2)


def test_an_unstated_interval_is_known_from_a_settlement_until_the_next_is_moved(client: Client) -> None:
    rates = {minute: row["funding_rate"] for minute, row in by_minute(client.across("MOVED", **HOUR)).items()}
    assert rates == dict.fromkeys(range(2, 60)) | dict.fromkeys(range(30, 50), near(0.0001))
    with pytest.warns(AssetWarning, match="MOVED/USDT:USDT.MEXC lacks funding rates"):
        client.funding_spreads(at=at(5), unit="ns")


def test_stored_settlements_give_an_unstated_interval(world: GatewayWorld, client: Client, tmp_path: Path) -> None:
    lines = [f"{at(minute)},4,0.0001" for minute in (-690, -450, -210)]
    (tmp_path / "rates.csv").write_text("\n".join(["time,interval_hours,funding_rate", *lines]))
    run_import(ImportRequest([tmp_path / "rates.csv"], parse_ticker(SETTLED.ticker)), world.tables)
    rows = by_minute(client.across("SETTLED", **HOUR))
    assert (rows[5]["funding_rate"], rows[55]["funding_rate"]) == (near(0.0001), None)


@pytest.mark.parametrize("asset", ["LOCAL", "REMOTE"])
def test_time_that_is_deleted_during_a_read_is_missing(
    world: GatewayWorld, monkeypatch: pytest.MonkeyPatch, asset: str
) -> None:
    sample_asset = sampling.sample_asset

    def delete_and_sample(*arguments: Any, **options: Any) -> object:
        with closing(TableDeleter(world.tables)) as tables:
            tables.order(asset, Deletion(f"{asset}/USDT:USDT.BYBIT", "", 0, at(10), at(20), at(99)))
        return sample_asset(*arguments, **options)

    monkeypatch.setattr(sampling, "sample_asset", delete_and_sample)
    with world.client(**{"LOCAL": {}, "REMOTE": {"reader_endpoint": world.reader}}[asset]) as client:
        rows = by_minute(client.across(asset, **HOUR))
    assert (rows[15]["volume"], rows[15]["open_interest"], rows[25]["volume"]) == (None, None, near(6 * 10**6))


@pytest.fixture
def live(client: Client) -> LiveAssetState:
    plan, _ = run(read_live_plan(client._context, AssetQuery("STEADY"), timeout_s=None))
    state = LiveAssetState(plan, at(60))
    state.on_event(StateChanged(STEADY.ticker, FeedState.UP, FeedState.UP, "", DERIVATIVE.name))
    return state


def live_rate(live: LiveAssetState, minute: int, *, due: int = 270, interest: str = "5") -> float:
    values = {"funding_rate": "0.001", "funding_time": at(due), "open_interest": interest}
    live.on_item(DerivativeTicker(DERIVATIVE, DERIVATIVE.message(ticker=STEADY.ticker, timestamp=at(minute), **values)))
    return live.sample(at(minute), {}).values["funding_rate"][0, -1]


def test_the_live_form_begins_with_the_stored_interval_and_follows_the_settlements(live: LiveAssetState) -> None:
    rates = [live_rate(live, minute, due=due) for minute, due in ((61, 270), (70, 90), (90, 150))]
    assert rates == pytest.approx([0.002, float("nan"), 0.008], nan_ok=True)


def test_the_live_form_keeps_naming_a_jump_across_an_outage(live: LiveAssetState) -> None:
    live_rate(live, 61)
    live.on_event(StateChanged(STEADY.ticker, FeedState.DOWN, FeedState.UP, "", DERIVATIVE.name))
    assert np.isnan(live.sample(at(62), {}).values["open_interest"][0, -1])
    live.on_event(StateChanged(STEADY.ticker, FeedState.UP, FeedState.DOWN, "", DERIVATIVE.name))
    for minute in (63, 64):
        live_rate(live, minute, interest="15")
        [notice] = live.notices
        assert "3 times its previous open interest" in notice


def test_the_live_form_keeps_one_text_for_a_lasting_silence(live: LiveAssetState) -> None:
    live_rate(live, 62)
    for minute in (72, 73):
        live.sample(at(minute), {})
        [notice] = live.notices
        assert "no derivative ticker for 600 s" in notice
