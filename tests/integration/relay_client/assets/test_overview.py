"""The matrix of assets and exchanges, the ranking of 30 days and the fetched past: over HTTP and in a browser."""

import time
from contextlib import closing

import pytest
from playwright.sync_api import expect

from relay.model.periods import DAY_NS as D
from relay.model.periods import HOUR_NS as H
from relay.model.periods import MINUTE_NS as M
from relay.protocol.v1.market_pb2 import Ticker24h
from relay.protocol.v1.recording_pb2 import RecordingReply
from tests.integration.relay_client.test_triggers import Desk
from tests.support.client_world import ready_world
from tests.support.feeds.live_world import LiveWorld
from tests.support.stored.asset_rows import AssetTables, perpetual, steps, tickers
from tests.support.web import shared_window, until, watched_page, web_server

AT = "2025-09-01T00:30:00Z"
RATES = {"BINANCE": 0.0001, "BYBIT": 0.0004}
SMALL = [f"COIN{letter}{other}" for letter in "ABCDEFGHIJK" for other in "ABCDEFGHIJ"]


@pytest.fixture(scope="module")
def http(tmp_path_factory):
    """BTC has 30 days of funding and bars. ETH's feed at OKX has an outage. The other assets fill several pages."""
    folder = tmp_path_factory.mktemp("overview")
    with ready_world(folder) as world, closing(LiveWorld(world)):
        stored = AssetTables(world.tables, folder)
        for exchange, rate in RATES.items():
            stored.load_funding(perpetual("BTC", exchange), steps(-32 * D, 8 * H, 8 * H), rate)
            stored.load_bars(perpetual("BTC", exchange), steps(-32 * D, 0, H), 80_000)
        hour = steps(0, H, 5 * M)
        stored.store(
            *(tickers(perpetual("BTC", exchange), hour, 100_000.0, rate=2 * rate) for exchange, rate in RATES.items()),
            tickers(perpetual("ETH", "BYBIT"), hour, 3_000.0, rate=-0.0001),
            tickers(perpetual("ETH", "OKX"), hour[[0, 1, 2, 11, 12]], 3_000.0, numbers=[1, 2, 3, 100, 101]),
            *(tickers(perpetual(asset, "OKX"), hour, 1.0 + index) for index, asset in enumerate(SMALL)),
        )
        world.manager.statistics = lambda _: Ticker24h(part_count=1, generated_at=time.time_ns())
        world.manager.recordings = lambda _: RecordingReply()
        Desk(world)
        with web_server(world.ports, folder) as opened:
            yield opened


@pytest.fixture(scope="module")
def window(http):
    with shared_window(str(http.base_url)) as opened:
        yield opened


@pytest.fixture
def page(window):
    with watched_page(window) as opened:
        opened.tolerated = ("Failed to load resource",)
        yield opened


def cells(page, asset):
    row = page.locator("#asset-table tbody tr").filter(has=page.get_by_role("link", name=asset, exact=True))
    row.wait_for()
    return row.evaluate("row => Object.fromEntries([...row.cells].map(cell => [cell.dataset.title, cell.textContent]))")


def test_the_overview_is_shared_only_between_equal_questions(http):
    def rates(**more):
        answer = http.get("/api/overview", params={"at": AT, **more}).json()
        return [row["funding_rate"] for row in answer["rows"] if row["asset"] == "BTC"]

    assert rates() == pytest.approx([0.0002, 0.0008])
    assert rates(funding_period="1d", exclude="OKX") == pytest.approx([0.0006, 0.0024])
    assert rates(exclude="OKX,BYBIT") == pytest.approx([0.0002])


def test_the_ranking_takes_a_time_or_a_range(http):
    both = http.get("/api/funding-spreads", params={"at": AT, "last": "30d"})
    assert (both.status_code, "either at or a range" in both.json()["message"]) == (400, True)
    code = http.get("/api/funding-spreads-code", params={"end": AT, "last": "30d"}).json()
    assert 'start="2025-08-02T00:30:00Z"' in code["python"]
    assert "--start 2025-08-02T00:30:00Z" in code["command"]


def test_a_fetch_whose_rows_could_not_be_returned_is_refused(http):
    answer = http.get("/api/across", params={"asset": "BTC", "last": "365d", "every": "1m", "fetch": "true"})
    assert (answer.status_code, "shorten the range" in answer.json()["message"]) == (400, True)


def test_the_matrix_has_each_assets_figures_and_says_what_they_lack(page):
    page.goto(f"/assets?end={AT}")
    assert cells(page, "BTC") == {
        "Asset": "BTC",
        "Price": "100,000",
        "24 h": "+25.00%",
        "Volume 24 h": "$38.4M",
        "Open interest": "$200M",
        "Paid 7 d": "0.525%",
        "Paid 30 d": "2.250%",
        "Spread": "0.0600%",
        "BINANCE": "0.0200%",
        "BYBIT": "0.0800%",
        "OKX": "–",
    }
    eth = cells(page, "ETH")
    assert (eth["Open interest"], eth["OKX"], eth["Spread"], eth["24 h"]) == ("≥ $3.00M", *["missing"] * 3)
    expect(page.locator("#overview-notes")).to_contain_text("or funding rate from OKX ETH/USDT:USDT")
    page.locator("#asset-views").get_by_role("link", name="Open interest").click()
    expect(page.locator('[data-title="BYBIT"]').first).to_have_text("$100M")


def test_the_matrix_is_paged_sorted_and_filtered_and_fits_a_phone(page):
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(f"/assets?end={AT}")
    names = page.locator('#asset-table [data-title="Asset"]')
    expect(names).to_have_count(25)
    page.get_by_role("button", name="Next page").click()
    expect(page.locator("#assets .pager")).to_contain_text("26 to 50 of 112")
    page.get_by_role("button", name="Asset", exact=True).click()
    expect(names.nth(1)).to_have_text("COINAA")
    page.get_by_label("Filter assets").fill("eth, coinkj")
    page.reload()
    expect(names).to_have_text(["COINKJ", "ETH"])
    assert page.evaluate("document.documentElement.scrollWidth") == 390
    page.get_by_label("Filter assets").fill("<b>")
    expect(page.locator("#asset-table")).to_contain_text("No asset's name contains “<b>”.")


def test_the_ranking_of_30_days_leads_to_charts_of_the_fetched_past_in_the_same_colors(page):
    def bybit_color():
        name = page.locator("#asset-table span").filter(has_text="BYBIT BTC/")
        return name.locator(".swatch").evaluate("swatch => swatch.style.background")

    page.goto(f"/assets?view=spreads30d&end={AT}&last=30d")
    assert cells(page, "BTC")["In 30 days"] == "2.700%"
    color = bybit_color()
    page.get_by_role("link", name="BTC", exact=True).click()
    script = """import('/static/assets/asset.js').then(({charts}) =>
        [1, 2].flatMap(pane => charts?.api.panes()[pane].getSeries().slice(1).map(line => line.data()) ?? []))"""
    *rates, binance, bybit = until(page, lambda: page.evaluate(script), "the charts")
    assert [(len(line), line[0]["value"]) for line in rates] == [(360, pytest.approx(one)) for one in RATES.values()]
    assert [binance[-1]["value"], bybit[-1]["value"]] == pytest.approx([90 * one for one in RATES.values()])
    assert bybit_color() == color
    expect(page.locator("#asset-table")).to_contain_text("BYBIT BTC/USDT:USDT counts by prices")


def test_the_stored_series_are_paged(page):
    page.goto("/data")
    pager = page.locator("#calendar + .pager")
    expect(pager).to_contain_text("1 to 100 of 118")
    pager.get_by_role("button", name="Next page").click()
    expect(page.locator("#inventory tr")).to_have_count(18)
    page.get_by_label("Filter tickers").fill("eth")
    page.keyboard.press("Enter")
    expect(page.locator("#inventory tr")).to_have_count(2)
    expect(pager).to_be_hidden()
