"""The view Assets, the heat map and a replay that hides the future, in a browser."""

import time
from contextlib import closing

import pytest
from playwright.sync_api import expect

from relay.protocol.v1.market_pb2 import Ticker24h
from tests.integration.relay_client.test_triggers import Desk
from tests.support.feeds.live_world import LiveWorld
from tests.support.stored.assets import HOUR, INVERSE, NAMESAKE, S, at, true_price
from tests.support.web import candles, shared_window, until, watched_page


@pytest.fixture(scope="module")
def window(world, http):
    world.manager.statistics = lambda _: Ticker24h(part_count=1, generated_at=time.time_ns())
    Desk(world)
    with closing(LiveWorld(world)), shared_window(str(http.base_url)) as opened:
        yield opened


@pytest.fixture
def page(window):
    with watched_page(window) as opened:
        opened.tolerated = ("Failed to load resource",)
        yield opened


def test_the_ranking_leads_to_an_asset_whose_total_says_what_is_missing(page):
    page.goto("/assets?view=spreads&end=2024-03-01T23:42Z")
    first = page.locator("#asset-table tbody tr").first
    expect(first).to_contain_text("PEPEat least 0.0500%")
    first.get_by_role("link").click()
    expect(page.locator("#asset-totals")).to_contain_text("Open interestunknown; at least 5.35B PEPE")
    expect(page.locator("#asset-notices")).to_contain_text(NAMESAKE.ticker)
    for exchange in ("BYBIT", "HYPERLIQUID"):
        page.get_by_role("button", name="Funding").click()
        expect(first).to_contain_text(exchange)
    page.get_by_role("row").filter(has_text="OKX PEPE/USDT").get_by_text("Exclude").click()
    expect(page.locator("#asset-totals")).to_contain_text("Open interest5.35B PEPE")
    page.get_by_role("button", name="Code").click()
    expect(page.locator("#asset-code")).to_contain_text('exclude=["PEPE/USDT:USDT.OKX"]')


def test_long_notes_wrap_and_leave_the_ranking_in_its_frame(page):
    page.set_viewport_size({"width": 1440, "height": 900})
    page.goto("/assets?view=spreads&end=2024-03-01T23:42Z")
    note = page.locator('#asset-table [data-title="Notes"] span').first
    expect(note).to_contain_text("missing: OKX")
    note.evaluate("note => note.append(' · missing: OKX PEPE/USDT:USDT'.repeat(20))")
    assert page.locator("#asset-table").bounding_box()["width"] <= page.locator("#asset-frame").bounding_box()["width"]


def test_the_charts_mark_missing_time_and_listings_and_fit_a_phone(page):
    def of_charts(expression):
        return page.evaluate(f"import('/static/assets/asset.js').then(({{charts}}) => charts?.{expression})")

    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(f"/assets?asset=pepe&end={HOUR['end']}&last=58m&every=1m")
    changes = until(page, lambda: of_charts("changes"), "the charts")
    assert changes == [{"time": at(20) // S, "text": "BITGET added"}, {"time": at(40) // S, "text": "KUCOIN removed"}]
    assert of_charts("panes[4].missing.data().map(one => one.time)") == [at(one) // S for one in (10, 11, 12)]
    assert page.evaluate("document.documentElement.scrollWidth") == 390


@pytest.mark.parametrize("width", [390, 1440])
def test_the_charts_are_within_half_a_screen_of_the_top_of_their_table(page, width):
    page.set_viewport_size({"width": width, "height": 900})
    page.goto(f"/assets?asset=pepe&end={HOUR['end']}&last=58m&every=1m")
    page.locator(".swatch").first.wait_for()
    table, charts = (page.locator(name).bounding_box() for name in ("#asset-frame", "#asset-ranges"))
    assert abs(charts["y"] - table["y"]) < 450
    assert (charts["x"] > table["x"] + table["width"]) == (width == 1440)
    assert page.locator("#asset-table").bounding_box()["width"] <= table["width"]


def test_a_replay_can_hide_the_bars_that_had_not_closed(page):
    page.goto(f"/markets?ticker={INVERSE.ticker}&at=2024-03-02T00:00:30Z&period=1m&fetch=false&blind=true&heat=true")
    assert until(page, lambda: candles(page), "candles")[-1][0] == at(29) // S
    expect(page.locator("#heat-text")).to_contain_text("Resting amount")
    page.get_by_label("Hide the future").uncheck()
    assert candles(page)[-1][0] > at(40) // S


def test_the_depth_map_groups_all_levels_by_price_and_sums_the_trades(http):
    span = {"ticker": INVERSE.ticker, "start": "2024-03-01T23:29Z", "end": "2024-03-01T23:31Z", "every": "1m"}
    before, first = http.get("/api/depth-map", params=span | {"step": 1e-7, "first_row": 98, "rows": 5}).json()
    assert before == {"amounts": None, "trades": None}
    assert first["amounts"] == pytest.approx([0, 0.992, 4, 1.008, 0])
    assert first["trades"]["bought"] == pytest.approx(float(sum(map(true_price, range(6)))) * 10**5)
