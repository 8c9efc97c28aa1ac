"""The page at a stored time, in headless Chromium."""

import re
from decimal import Decimal
from itertools import pairwise
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.protocol.v1.request_pb2 import HistoryReadyNotification
from tests.integration.relay_client.web.page.stored import (
    DIFFERENCE_NS,
    ETH,
    ETH_BOOK,
    MIDNIGHT_NS,
    ONLY_BOOK,
    ONLY_TRADES,
    hours,
    missing_trades,
)
from tests.support.client_world import BTC
from tests.support.stored.research import MS, START_NS, proved_quote
from tests.support.web import candles, drawn, ladder, of_chart, until, web_server


def typed(time_ns):
    """Return a time of whole milliseconds as the page writes it."""
    return f"{format_ns(time_ns // 10**9 * 10**9)[:19].replace('T', ' ')}.{time_ns % 10**9 // MS:03}"


def address(ticker, at_ns, **more):
    return "/markets?" + urlencode({"ticker": ticker, "at": format_ns(at_ns), "period": "1s", **more})


def go_to(page, at_ns):
    page.locator("#time").fill(typed(at_ns))
    page.keyboard.press("Enter")
    expect(page.locator("#markets")).to_have_attribute("aria-busy", "false")


def levels(state):
    return [list(level) for level in (*state.asks[:10][::-1], *state.bids[:10])]


def test_steps_show_the_stored_market_and_nothing_live(page, world):
    asked = []
    page.on("request", lambda request: asked.append(request.url))
    page.on("websocket", lambda socket: asked.append(socket.url))
    known = (one.time_ns for one in ETH_BOOK.states[20:])
    at_ns = next(one for one in known if proved_quote(ETH, one + 1) and ETH_BOOK.at(one + 1_000 * MS))
    page.goto(address(ETH.ticker, at_ns))
    expect(page.locator("#feed")).to_have_text("Stored")
    assert ladder(page) == levels(ETH_BOOK.at(at_ns))
    expect(page.locator("#statistics")).to_contain_text(f"Best ask{proved_quote(ETH, at_ns + 1)['ask_price']:.2f}")
    with world.client() as client:
        bars = client.history(ETH.ticker, start=START_NS, end=at_ns + 60_000 * MS, unit="ns", period=1, fetch=False)
    until(page, lambda: candles(page)[: len(bars)] == drawn(bars), "the SDK's bars of a second")

    page.keyboard.press("ArrowRight")
    at_ns += 1_000 * MS
    expect(page.locator("#time")).to_have_value(typed(at_ns))
    assert ladder(page) == levels(ETH_BOOK.at(at_ns))
    page.locator("#step").select_option("trade")
    page.get_by_role("button", name="Step forward").dblclick()
    at_ns = sorted({one["time_ns"] for one in ETH.stored_trades if one["time_ns"] > at_ns})[1]
    expect(page.locator("#time")).to_have_value(typed(at_ns))
    trade = [one for one in ETH.stored_trades if one["time_ns"] == at_ns][-1]
    expect(page.locator("#price")).to_have_text(f"{trade['price']:.2f}")
    assert Decimal(page.locator("#tape td:nth-child(4)").first.inner_text()) == trade["amount"]
    expect(page).to_have_url(re.compile(rf"ticker={ETH.ticker}&at={typed(at_ns).replace(' ', 'T')}Z.*step=trade"))

    page.get_by_role("button", name="Code").click()
    page.locator("#code-kind").select_option("order book at this time")
    expect(page.locator("#chart-code pre")).to_contain_text(f'at="{format_ns(at_ns)}"')
    assert not [url for url in asked if re.search("stream|statistics|triggers|fetch[-?]", url)]


def test_an_unknown_best_level_is_named(page):
    def without_bids(route):
        moment = route.fetch().json()
        moment["book"]["value"] |= {"bids": [], "is_complete": False, "complete_range": ["100", None]}
        route.fulfill(json=moment)

    page.route(re.compile("/api/moment"), without_bids)
    page.goto(address(ONLY_BOOK.ticker, ONLY_BOOK.states[0].time_ns))
    expect(page.locator("#feed")).to_have_text("Book incomplete")
    expect(page.locator("#ladder .empty")).to_contain_text("The best bid is not known")
    page.unroute_all(behavior="wait")


def test_missing_time_is_named_and_playing_ends_after_the_last_row(page):
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(address(ONLY_BOOK.ticker, START_NS - 5_000 * MS))
    expect(page.locator("#feed")).to_have_text("Missing")
    until(page, lambda: of_chart(page, "line.data().length"), "the mid price")
    page.locator("#ladder").get_by_role("link").click()
    expect(page.locator("#feed")).to_have_text("Stored")
    assert ladder(page) == levels(ONLY_BOOK.states[0])
    last, first = next(pair for pair in pairwise(ONLY_BOOK.states) if pair[1].run > pair[0].run and is_long(*pair))
    go_to(page, last.time_ns + 2 * MS)
    expect(page.locator("#ladder")).to_have_text(re.compile(rf"^Missing from .* to .*{typed(first.time_ns)[11:]}$"))
    expect(page.locator("#depth path")).to_have_count(0)

    end_ns = ONLY_BOOK.states[-1].time_ns
    go_to(page, end_ns - 9_000 * MS)
    page.locator("#speed").select_option("10")
    page.get_by_role("button", name="Play").click()
    expect(page.locator("#ladder")).to_contain_text(f"Missing after {typed(end_ns)[11:]}")
    expect(page.get_by_role("button", name="Play")).to_be_in_viewport()
    until(page, lambda: of_chart(page, "series.buckets[0].time") > START_NS / 10**9, "the chart to follow")
    assert page.evaluate("document.documentElement.scrollWidth") == 390


def test_the_keys_step_and_play_after_a_click_and_a_link_can_be_clicked_while_playing(page):
    page.goto(address(ETH.ticker, START_NS + 5_000 * MS, speed="0.1"))
    expect(page.locator("#feed")).to_have_text("Stored")
    page.locator("#step").click()
    page.keyboard.press("Escape")
    page.keyboard.press("ArrowRight")
    expect(page.locator("#time")).to_have_value(typed(START_NS + 6_000 * MS))
    page.locator("#chart").press("ArrowRight")
    expect(page.locator("#time")).to_have_value(typed(START_NS + 7_000 * MS))
    page.get_by_role("button", name="Step back").click()
    page.keyboard.press(" ")
    expect(page.get_by_role("button", name="Pause")).to_be_visible()

    page.keyboard.press("Tab")
    page.locator("#step").press("ArrowRight")
    expect(page.locator("#step")).not_to_have_value("1000")

    link = page.get_by_role("link", name="5s", exact=True)
    link.hover()
    page.mouse.down()
    expect(link).not_to_have_attribute("href", link.get_attribute("href"))
    page.mouse.up()
    expect(page).to_have_url(re.compile("period=5s"))


def test_no_long_number_is_cut_off(page):
    page.goto(address(ETH.ticker, ETH_BOOK.states[20].time_ns))
    expect(page.locator("#feed")).to_have_text("Stored")
    page.add_style_tag(content=':is(#tape, #ladder) td:last-child::before { content: "115,535,718,000,"; }')
    cut_off = "(frames) => frames.map((frame) => frame.scrollWidth - frame.clientWidth)"
    frames = page.locator("html, #market, :is(#book, #trades) .scroll")
    for width in (1000, 1440):
        page.set_viewport_size({"width": width, "height": 900})
        until(page, lambda: frames.evaluate_all(cut_off) == [0] * 4, f"everything to fit into {width} px")


@pytest.mark.parametrize(
    ("ticker", "period", "within"),
    [(ONLY_TRADES.ticker, 1, Range(START_NS - 5_000 * MS, START_NS + 900_000 * MS)), (BTC, 3_600, hours(0, 80))],
    ids=["from trades", "from shorter bars"],
)
def test_a_selection_lists_as_stored_the_bars_that_a_read_makes(http, world, recordings, ticker, period, within):
    span = {"start": format_ns(within.start_ns), "end": format_ns(within.end_ns), "period": period}
    with world.client() as client:
        bars = client.history(ticker, **span, fetch=False)
    spans = http.get("/api/spans", params={"ticker": ticker, **span}).json()["spans"]
    stored = [(one["start"], one["end"], one["sources"]) for one in spans if one["state"] == "stored"]
    assert stored == [(format_ns(one.start_ns), format_ns(one.end_ns), ["derived"]) for one in bars.coverage]
    assert {one["state"] for one in spans[1:-1]} == {"missing", "stored"}


def is_long(last, first):
    return first.time_ns - last.time_ns > 2 * MS


def test_one_click_leads_from_the_calendar_to_missing_time_and_to_a_difference(page):
    first_day = format_ns(START_NS)[:10]
    page.goto(f"/data?tickers=eth/usdt&within={first_day[:7]}")
    agreeing = f"trades, {format_ns(MIDNIGHT_NS)[:10]}: .*agrees; values checked in 100%"
    expect(page.get_by_role("button", name=re.compile(agreeing))).to_have_text("✓")
    expect(page.get_by_role("button", name=f"quotes, {first_day}")).to_have_text("")
    expect(page.locator("#difference-list")).to_contain_text("volume: stored <b>1")
    page.get_by_role("button", name=re.compile(f"trades, {first_day}: .*differs")).click()
    hour = page.get_by_role("link", name=f"trades, {first_day} 23:00")
    hour.press(" ")
    expect(page.locator("#range-code pre")).to_contain_text(f'start="{first_day}T23:00:00Z"')
    page.get_by_role("button", name="Command").click()
    expect(page.locator("#range-code pre")).to_contain_text(f"relay export {ETH.ticker}")
    listed = page.locator("#difference-list a").get_attribute("href")
    hour.get_by_text("≠").click()
    expect(page.locator("#time")).to_have_value(typed(DIFFERENCE_NS))
    assert page.url.endswith(listed)

    last, _ = missing_trades(ONLY_TRADES)[0]
    page.goto("/data?" + urlencode({"tickers": "xrp/eth", "within": format_ns(last["time_ns"])[:10]}))
    newest = page.get_by_role("link", name=ONLY_TRADES.ticker, exact=True).get_attribute("href")
    assert f"at={format_ns(ONLY_TRADES.stored_trades[-1]['time_ns'])[:18]}" in newest
    page.locator("#inventory a .missing").first.click()
    expect(page.locator("#tape tr").first).to_contain_text(f"Missing from {typed(last['time_ns'])[11:]}")
    expect(page.locator("#price")).to_be_empty()
    expect(page.locator("#ladder")).to_contain_text("Missing")


def test_a_bookmark_of_any_period_can_be_scrolled_back_while_fetches_fail(page, world, monkeypatch):
    monkeypatch.setattr(world.manager, "script", lambda _: (HistoryReadyNotification.PARTIAL, "EXCHANGE_ERROR", []))
    page.goto("/markets?ticker=binance:btc/usdt&period=4H&end=2022-05-10&log=false&tz=Asia/Kolkata")
    expect(page.locator("#placeholder")).to_contain_text("The bars of this range are missing")
    expect(page.locator("#ticker")).to_have_text(BTC)
    expect(page.locator("#time")).to_have_value("2022-05-10 05:29:59.999")
    assert (of_chart(page, "series.period"), page.get_by_label("Log scale").is_checked()) == (14_400, False)
    page.locator("#chart").press("Home")
    until(page, lambda: of_chart(page, "series.buckets.length") >= 600, "the second page")


def test_hostile_and_mistyped_text_in_the_address_stays_text_after_a_login(page, world, tmp_path):
    markup = "<IMG SRC=X>"
    names = ("ticker", "at", "period", "step", "speed", "q", "tz", "kind", "from", "to", "within", "tickers")
    hostile = dict.fromkeys(names, markup)
    (tmp_path / "tokens").write_text("t" * 32)
    with web_server(world.ports, tmp_path, tokens_file=tmp_path / "tokens") as http:
        page.goto(f"{http.base_url}/markets?{urlencode(hostile)}")
        page.get_by_label("Access token").fill("t" * 32)
        page.keyboard.press("Enter")
        for text in ("Expected a period", "Expected a past time", f"“{markup}”"):
            expect(page.locator("#notice")).to_contain_text(text)
        for place in ("#ticker", "#market-list"):
            expect(page.locator(place)).to_contain_text(markup)
        expect(page.locator("#placeholder")).to_contain_text("The bars could not be loaded")
        expect(page.locator("#feed")).to_have_text("No feed")
        page.locator("#time").fill("2024-03-01")
        page.keyboard.press("Enter")
        expect(page.locator("#tape")).to_have_text("The stored data could not be read.")
        expect(page.locator("main img")).to_have_count(0)
        page.goto(f"{http.base_url}/data?{urlencode(hostile)}")
        expect(page.locator("#range-kind option:checked")).to_have_text(markup)
        expect(page.locator("#notice")).to_contain_text("Within")
        expect(page.locator("main img")).to_have_count(0)
        page.goto("about:blank")


def test_hiding_the_future_hides_the_end_of_missing_time(page):
    last, _ = next(pair for pair in pairwise(ONLY_BOOK.states) if pair[1].run > pair[0].run and is_long(*pair))
    at_ns = last.time_ns + 2 * MS
    page.goto(address(ONLY_BOOK.ticker, at_ns, blind="true"))
    expect(page.locator("#ladder")).to_contain_text("Missing after")
    strip = page.locator("#strip > *").last
    expect(strip).to_have_attribute("title", re.compile(f" to {typed(at_ns)[:19]}$"))
    page.get_by_label("Hide the future").uncheck()
    expect(page.locator("#ladder")).to_contain_text("Missing from")
    expect(strip).not_to_have_attribute("title", re.compile(f" to {typed(at_ns)[:19]}$"))


def test_a_resized_replay_keeps_its_candles_in_view(page):
    page.set_viewport_size({"width": 1_440, "height": 900})
    page.goto(address(ONLY_BOOK.ticker, ONLY_BOOK.states[-1].time_ns, blind="true"))
    until(page, lambda: of_chart(page, "line.data().length"), "the mid price")
    width = of_chart(page, "scale.width()")
    before = of_chart(page, "scale.getVisibleRange()")
    page.set_viewport_size({"width": 390, "height": 800})
    until(page, lambda: of_chart(page, "scale.width()") < width / 2, "the narrow chart")
    assert of_chart(page, "scale.getVisibleRange()") == pytest.approx(before, abs=2)
