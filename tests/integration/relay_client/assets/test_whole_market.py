"""Which markets count and when, in a folder with days of recordings, subscriptions, imports and fetched history."""

import json
import threading
from contextlib import closing

import numpy as np
import pytest
from click.testing import CliRunner

from relay.errors import PeerError, SettingsError
from relay.model.periods import DAY_NS as D
from relay.model.periods import HOUR_NS as H
from relay.model.periods import MINUTE_NS as M
from relay.model.periods import SECOND_NS as S
from relay.observability import Counters
from relay.tables.assets import converters, sampling
from relay.tables.assets.query import AssetQuery
from relay_client.assets.flows import read_overview
from relay_client.common.flow import run
from spark_jobs.assets.cli import set_asset
from spark_jobs.assets.upkeep import AssetUpkeep
from spark_jobs.runtime.settings import JobSettings
from tests.integration.relay_client.assets.test_across import near
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.servers.reader import running_reader
from tests.support.stored.asset_rows import T0, AssetTables, perpetual, quotes, span, steps, tickers
from tests.support.stored.research import store_listings
from tests.support.web import web_server

pytestmark = pytest.mark.filterwarnings("ignore::relay_client.AssetWarning")
RATES = {"BINANCE": 0.0001, "BYBIT": 0.0004, "BITGET": 0.0002}
TWO = ("BINANCE", "BYBIT")


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("whole")
    with ready_world(folder) as running, running_reader(running.tables) as running.reader:
        running.stored = AssetTables(running.tables, folder)
        yield running


@pytest.fixture(scope="module")
def client(world):
    with world.client() as opened:
        yield opened


@pytest.fixture(scope="module")
def remote(world):
    with world.client(reader_endpoint=world.reader) as opened:
        yield opened


@pytest.fixture
def stored(world):
    return world.stored


@pytest.fixture(scope="module")
def funded(world):
    """Thirty days of fetched funding and bars, and a recording of an hour."""
    for exchange, rate in RATES.items():
        world.stored.load_funding(perpetual("BTC", exchange), steps(-32 * D, 8 * H, 8 * H), rate)
        world.stored.load_bars(perpetual("BTC", exchange), steps(-32 * D, 0, H), 80_000)
    world.stored.store(*(tickers(perpetual("BTC", one), steps(0, H), 100_000.0, rate=0.0003) for one in RATES))


def column(result, name):
    return result.to_arrow()[name].to_pylist()


def last_total(found):
    return column(found.totals(), "total")[-1]


def job_settings(world):
    return JobSettings(catalog_uri=world.tables.catalog_uri, warehouse=world.tables.warehouse)


def run_upkeep(world):
    with closing(AssetUpkeep(job_settings(world), Counters(), now_ns=T0 + 9 * D)) as upkeep:
        upkeep.poll(T0 + 9 * D + 2 * M, stopping=threading.Event())
        while upkeep.is_busy:
            upkeep.poll(T0 + 9 * D + 2 * M, stopping=threading.Event())
        assert upkeep.warnings == []


def correct(world, tmp_path, *arguments):
    config = tmp_path / "job.toml"
    config.write_text(f'[job]\ncatalog_uri = "{world.tables.catalog_uri}"\nwarehouse = "{world.tables.warehouse}"\n')
    return CliRunner().invoke(set_asset, [*arguments, f"--config={config}"], catch_exceptions=False).output


@pytest.mark.usefixtures("funded")
def test_the_fetched_past_has_rates_spreads_prices_and_the_funding_that_was_paid(remote):
    found = remote.across("BTC", **span(-30 * D + 1, 1), every="1h")
    assert (set(column(found, "price")[:-3]), found.notices) == ({80_000}, ())
    spreads = found.funding_spreads()
    assert column(spreads, "spread") == [near(0.0003)] * 719 + [0]
    assert [len(one) for one in column(spreads, "settled")[-2:]] == [3, 0]
    paid = found.funding_paid().to_df()["paid"]
    assert paid.to_dict() == {perpetual("BTC", exchange): near(90 * rate) for exchange, rate in RATES.items()}


@pytest.mark.usefixtures("funded")
def test_the_ranking_of_a_range_compares_what_was_paid(world, client, remote):
    ranked = remote.funding_spreads(**span(-30 * D, 0), funding_period="1d")
    row = ranked.to_df().loc["BTC"]
    assert (row["spread"], row["paid_spread"]) == (near(0.0009), near(90 * 0.0003))
    assert (row["highest_ticker"], row["markets"]) == (perpetual("BTC", "BYBIT"), 3)
    assert client.funding_spreads(**span(-30 * D, 0), funding_period="1d").to_arrow() == ranked.to_arrow()
    assert "2.7000%" in relay(world, "across", "--last", "30d", "--end", "2025-09-01").stdout
    with pytest.raises(SettingsError, match="either at or a range"):
        client.funding_spreads(at="2025-09-01", last="1d")


@pytest.mark.usefixtures("funded")
def test_the_overview_has_the_values_of_across_and_those_of_the_last_day_and_month(client, remote):
    overview, other = (
        run(read_overview(one._context, AssetQuery(""), T0 + 30 * M, timeout_s=None)) for one in (client, remote)
    )
    assert overview.to_arrow() == other.to_arrow()
    row = overview.to_df().loc[perpetual("BTC", "BYBIT")]
    assert (row["price"], row["price_change_24h"], row["open_interest_value"]) == (100_000, near(0.25), 10**8)
    assert (row["quote_volume_24h"], row["funding_rate"]) == (near(24 * 10 * 80_000), near(0.0003))
    assert (row["funding_paid_7d"], row["funding_paid_30d"]) == (near(21 * 0.0004), near(90 * 0.0004))


def test_a_missing_settlement_leaves_the_sum_and_the_ranking_null(stored, client):
    times = steps(-99 * D, -90 * D, 8 * H)
    stored.load_funding(perpetual("HOLE", "BINANCE"), times, 0.0001)
    stored.load_funding(perpetual("HOLE", "BYBIT"), np.delete(times, 10), 0.0002)
    paid = client.across("HOLE", **span(-98 * D, -91 * D), every="8h").funding_paid()
    assert (column(paid, "paid"), column(paid, "missing_steps")[0]) == ([near(21 * 0.0001), None], 0)
    row = client.funding_spreads(**span(-98 * D, -91 * D)).to_df().loc["HOLE"]
    assert (list(row["absent"]), row.isna()["spread"]) == ([perpetual("HOLE", "BYBIT")], True)
    assert len(row["by_name"]) == 2


def test_the_sum_ends_before_the_minutes_whose_settlements_are_still_to_be_fetched(stored, client):
    stored.load_funding(perpetual("TAIL", "BYBIT"), steps(-60 * D, -59 * D, 8 * H), 0.0001)
    [stored_until] = client.inventory(perpetual("TAIL", "BYBIT"))[0].covered
    found = client.across("TAIL", start=T0 - 60 * D + M, end=stored_until.end_ns + H, unit="ns")
    [row] = found.funding_paid().to_arrow().to_pylist()
    assert (row["paid"], row["missing_steps"]) == (near(0.0003), 0)
    assert stored_until.end_ns - M <= row["until"].timestamp() * S <= stored_until.end_ns


def test_the_price_is_the_close_of_the_bar_that_has_ended_last(stored, client):
    ticker = perpetual("FINE", "BYBIT")
    stored.load_bars(ticker, steps(0, 3 * H, H), 5)
    stored.load_bars(ticker, steps(H, 2 * H, M), 6)
    found = client.across("FINE", **span(H, H + 3 * M), every="1m")
    assert column(found, "price") == [5, 6, 6]


def test_a_new_market_has_paid_nothing_before_its_first_settlement_and_makes_no_spread_null(world, stored, client):
    new = perpetual("BORN", "BITGET")
    for exchange in TWO:
        stored.load_funding(perpetual("BORN", exchange), steps(0, 3 * D, 8 * H), RATES[exchange])
    stored.load_funding(new, steps(32 * H, 3 * D, 8 * H), 0.001)
    [covered] = client.inventory(new)[0].covered
    store_listings(world.tables, [(T0 + 2 * D, {new: {"listed_at": covered.start_ns}})])
    found = client.across("BORN", **span(9 * H, 2 * D + 1), every="1h")
    assert set(np.round(column(found.funding_spreads(), "spread"), 6)) == {0.0003, 0.0009}
    assert found.funding_paid().to_df().loc[new, "paid"] == near(0.003)


@pytest.mark.parametrize("hours", [1, 4, 12, 23])
def test_equal_rates_with_different_intervals_have_no_spread_in_any_range(stored, client, hours):
    asset = f"SAME{hours}X"
    stored.load_funding(perpetual(asset, "BINANCE"), steps(-200 * D, -196 * D, 8 * H), 0.0008)
    stored.load_funding(perpetual(asset, "BYBIT"), steps(-200 * D, -196 * D, H), 0.0001, hours=1)
    row = client.funding_spreads(**span(-198 * D + (2 - hours) * H, -198 * D + 2 * H)).to_df().loc[asset]
    assert (row["highest_rate"], row["spread"]) == (near(0.0008), pytest.approx(0, abs=1e-12))


def test_the_interval_of_a_complete_file_is_the_time_between_its_settlements(stored, client):
    for exchange, hours in (("GATE", 8), ("KUCOIN", 4)):
        stored.load_funding(perpetual("BARE", exchange), steps(0, 3 * D, hours * H), 0.0001, hours=None)
    found = client.across("BARE", **span(D, 2 * D), every="8h")
    assert column(found, "settled_funding_rate") == [near(0.0001), near(0.0002)] * 3
    assert (set(column(found, "evidence")), "they count by name" in found.warning) == ({"name"}, True)


def test_an_exchanges_own_name_counts_and_a_similar_one_whose_price_follows_is_named(stored, client):
    times = steps(0, 6 * H)
    own, other = np.exp(np.random.default_rng(1).normal(0, 0.002, (2, len(times))).cumsum(axis=1))
    same = [perpetual("PUMP", "BINANCE"), perpetual("PUMPFUN", "BYBIT"), perpetual("PUMPNEW", "BITGET")]
    stored.store(*(tickers(one, times, own) for one in same), tickers(perpetual("PUMPBTC", "BYBIT"), times, other))
    found = client.across("PUMP", **span(5 * H, 6 * H))
    assert (last_total(found), list(found.left_out)) == (2_000, [same[2]])
    assert f"relay data set-asset {same[2]} PUMP --multiplier 1" in found.warning
    assert client.across("PUMPFUN", **span(5 * H, 6 * H)).asset == "PUMP"


def test_a_depeg_in_the_first_hours_does_not_make_a_market_another_coin(stored, client):
    times = steps(0, 5 * D, M)
    usdc = np.where(times < T0 + 3 * D, 0.9, 1)
    stored.store(
        *(tickers(perpetual("PEG", one), times, 20_000.0) for one in TWO),
        tickers("PEG/USDC:USDC.BYBIT", times, 20_000 / usdc),
    )
    totals = client.across("PEG", **span(H, 5 * D), every="1h").totals()
    assert (set(column(totals, "total")), column(totals, "diverged")[0]) == ({3_000}, ["PEG/USDC:USDC.BYBIT"])


def test_the_range_does_not_choose_between_a_coin_and_its_namesake(stored, client):
    stored.store(
        tickers(perpetual("NEIRO", "BITGET"), steps(0, 2 * D), 0.0785, 7_000),
        *(tickers(perpetual("NEIRO", one), steps(D, 2 * D), 0.000334) for one in TWO),
    )
    with pytest.raises(PeerError, match="its first rows are of 2025-09-02"):
        client.across("NEIRO", **span(5 * H, 20 * H), every="1h")
    assert set(column(client.across("NEIRO", **span(5 * H, 40 * H), every="1h").totals(), "total")) == {None, 2_000}


def test_a_ticker_that_is_listed_again_for_another_coin_counts_only_in_its_first_life(world, stored, client):
    reused = perpetual("AGAIN", "BITGET")
    times = np.concatenate([steps(0, 2 * H), steps(4 * H, 6 * H)])
    stored.store(
        *(tickers(perpetual("AGAIN", one), steps(0, 6 * H), 5.0) for one in TWO),
        tickers(reused, times, np.where(times < T0 + 3 * H, 5.0, 90.0), numbers=times // (30 * S)),
    )
    states = [{}, {"status": "DELISTED", "delisted_at": T0 + 2 * H}, {"listed_at": T0 + 4 * H}]
    store_listings(world.tables, [(T0 + 2 * H * index, {reused: state}) for index, state in enumerate(states)])
    found = client.across("AGAIN", **span(H, 6 * H), every="1h")
    assert column(found.totals(), "total") == [3_000, 2_000, 2_000, 2_000, 2_000]
    assert found.left_out[reused].startswith("since its listing at 2025-09-01T04:00")


def test_a_rate_whose_settlement_is_long_past_is_absent_on_every_route(world, stored, client, tmp_path):
    times = steps(0, 2 * D)
    heard = times[(times < T0 + 10 * H) | (times >= T0 + 30 * H)]
    mute = perpetual("MUTE", "BITGET")
    stored.store(
        *(tickers(perpetual("MUTE", one), times, 200.0) for one in TWO), tickers(mute, heard, 200.0, rate=0.01)
    )
    found = client.across("MUTE", **span(29 * H, 30 * H), every="1h")
    assert (column(found.totals(), "absent"), column(found.funding_spreads(), "absent")) == ([[mute]], [[mute]])
    with web_server(world.ports, tmp_path) as http:
        answer = http.get("/api/funding-spreads", params={"at": "2025-09-02T05:00:00Z"}).json()
    [row] = [one for one in answer["rows"] if one["asset"] == "MUTE"]
    assert (answer["status"], row["spread"], row["absent"]) == ("PARTIAL", None, [mute])


def test_ten_imported_minutes_of_a_spot_market_leave_the_later_basis_and_totals_as_they_are(stored, client):
    stored.store(*(tickers(perpetual("SOL", one), steps(0, D), 200.0) for one in TWO))
    before = client.across("SOL", **span(3 * H, 23 * H), every="1h").to_arrow().drop_columns("evidence")
    times = steps(2 * H, 2 * H + 10 * M, S)
    columns = {"timestamp": times // 10**6, "id": np.arange(len(times)) + 1, "price": 200, "amount": 1, "side": "buy"}
    stored.load("SOL/USDT.BINANCE", "trades.csv", columns)
    found = client.across("SOL", **span(3 * H, 23 * H), every="1h")
    assert (found.to_arrow().drop_columns("evidence"), before["basis_bps"].null_count) == (before, 0)


def test_an_unknown_contract_size_is_null_until_the_user_states_it(world, stored, client, tmp_path):
    unknown = perpetual("ETH", "HTX")
    stored.store(
        *(tickers(perpetual("ETH", one), steps(0, H), 4_400.0) for one in TWO),
        tickers(unknown, steps(0, H), 4_400.0, 100_000),
    )
    found = client.across("ETH", **span(10 * M, 50 * M))
    assert (last_total(found), "relay data set-asset" in found.warning) == (None, True)
    correct(world, tmp_path, unknown, "ETH", "--contract-size=0.01")
    assert last_total(client.across("ETH", **span(10 * M, 50 * M))) == 3_000


def test_a_market_is_expected_while_it_is_recorded_and_a_subscription_changes_no_total(stored, remote):
    steady, removed, looked_at, silent = (perpetual("REC", one) for one in (*TWO, "BITGET", "GATE"))
    stored.store(
        tickers(steady, steps(0, 9 * H), 7.0),
        tickers(removed, steps(0, 2 * H + M), 7.0),
        tickers(looked_at, steps(H - M, H + M), 7.0),
    )
    stored.note_recordings(
        (steady, "derivative", 0, True),
        (removed, "derivative", 0, True),
        (removed, "derivative", 3 * H + M, False),
        (looked_at, "derivative", 0, False),
        (silent, "derivative", 5 * H, True),
    )
    found = remote.across("REC", **span(H, 6 * H), every="1h")
    assert column(found.totals(), "total") == [2_000, 2_000, None, 1_000, None]
    assert column(found.totals(), "absent")[2::2] == [[removed], [silent]]
    assert (column(found, "ticker").count(looked_at), "from a subscription" in found.warning) == (1, True)


def test_a_contract_whose_open_interest_does_not_reach_back_as_far_as_its_prices_is_named(stored, client):
    late = perpetual("LATE", "BYBIT")
    stored.load_bars(late, steps(0, 5 * H, H), 3)
    stored.store(tickers(perpetual("LATE", "BINANCE"), steps(0, 6 * H), 3.0), tickers(late, steps(4 * H, 6 * H), 3.0))
    [notice] = client.across("LATE", **span(H, 6 * H), every="1h").notices
    assert notice.startswith(f"{late} is not in the total of open interest from 2025-09-01T01:00:00Z to 2025-09-01T03")


def test_an_open_interest_that_lacks_a_price_between_hourly_bars_is_explained(stored, client):
    inverse = "HOURS/USD:HOURS.BYBIT"
    stored.load_bars(inverse, steps(0, 5 * H, H), 4)
    stored.load(inverse, "interest.csv", {"time": steps(0, 5 * H, 5 * M) // 10**6, "open_interest": 1_000})
    by_hour = client.across("HOURS", **span(H, 4 * H), every="1h")
    # Bybit counts both sides of each contract.
    assert (column(by_hour, "open_interest"), by_hour.notices) == ([1_000 / 2 / 4] * 3, ())
    [notice] = client.across("HOURS", **span(H, 4 * H), every="30m").notices
    assert notice.startswith(f"the open interest of {inverse} is null at times without a price")


def test_reads_skip_the_time_between_an_old_import_and_a_recording(stored, client):
    stored.load_bars("GAP/USDT.BINANCE", steps(-900 * D, -900 * D + 9 * M, M), 3)
    stored.store(quotes("GAP/USDT.BINANCE", steps(0, 10 * M), 3.0))
    assert len(client.sql("FROM asset_samples WHERE asset = 'GAP'")) == 21
    found = client.across("GAP", **span(-901 * D, 10 * M), every="1s")
    assert len(found) == 9 * 60 + 1 + 600


def test_the_limit_on_rows_follows_the_free_memory(stored, client, monkeypatch):
    stored.store(tickers(perpetual("LIMIT", "BYBIT"), steps(0, H), 2.0))
    monkeypatch.setattr(sampling, "spare_memory_bytes", lambda: 900 << 20)
    with pytest.raises(SettingsError, match="786,432 rows, which fit into the free memory"):
        client.across("LIMIT", **span(0, 17 * D), every="1s")


def test_a_namesake_that_was_near_the_price_at_first_is_left_out_later(world, stored, client):
    namesake = perpetual("NEAR", "BITGET")
    early, late = steps(0, H), steps(H, 9 * H)
    markets = [*(perpetual("NEAR", one) for one in TWO), namesake]
    stored.store(*(tickers(one, early, 2.0, numbers=early // (30 * S)) for one in markets))
    run_upkeep(world)
    assert last_total(client.across("NEAR", **span(M, H))) == 3_000
    stored.store(*(tickers(one, late, 2.5 if one == namesake else 2.0, numbers=late // (30 * S)) for one in markets))
    run_upkeep(world)
    found = client.across("NEAR", **span(M, H))
    assert (last_total(found), list(found.left_out)) == (2_000, [namesake])


def test_the_mapping_is_stored_listed_corrected_and_then_needs_no_prices(world, stored, client, tmp_path, monkeypatch):
    wrong = perpetual("MAP", "BITGET")
    stored.store(*(tickers(perpetual("MAP", one), steps(0, H), 2.0) for one in TWO), tickers(wrong, steps(0, H), 2e3))

    def evidence():
        return [row["evidence"] for row in json.loads(relay(world, "data", "assets", "MAP", "--json").stdout)]

    derived = evidence()
    run_upkeep(world)
    assert derived == evidence() == ["prices", "other coin", "prices"]
    with monkeypatch.context() as patch:
        patch.setattr(converters.ConverterFinder, "price_ratios", None)
        assert last_total(client.across("MAP", **span(M, H))) == 2_000
    assert "counts for MAP" in correct(world, tmp_path, wrong, "map", "--multiplier=1000")
    run_upkeep(world)
    assert last_total(client.across("MAP", **span(M, H))) == 1_002_000
    assert client.funding_spreads(at=T0 + M, unit="ns").to_df().loc["MAP", "markets"] == 3
    correct(world, tmp_path, wrong, "--reset")
    assert evidence() == derived
    assert "other coin  its price was 1000 times" in relay(world, "data", "assets", "MAP").stdout
