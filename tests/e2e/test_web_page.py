"""The web page in headless Chromium, against the running platform."""

import csv
import re
import time
from decimal import Decimal

import pytest
from playwright.sync_api import expect

from relay.model.times import format_ns
from relay_client import ClientSettings, EventType, UserEvents, when
from tests.e2e.conftest import BUSY_RATE, BUSY_TICKERS
from tests.support.processes import wait_until
from tests.support.web import candles, drawn, ladder, of_chart, shared_window, until, watched_page

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

LIVE, PAST = BUSY_TICKERS[0], "ETH/USDT.BINANCE"


@pytest.fixture(scope="module")
def window(platform):
    platform.wait_ready()
    with shared_window(f"http://127.0.0.1:{platform.ports['web']}") as opened:
        yield opened


@pytest.fixture
def page(window, platform):
    platform.wait_ready()
    with watched_page(window) as opened:
        yield opened


def test_a_missing_range_is_fetched_by_a_click_and_the_chart_equals_the_sdk(page, platform):
    page.goto(f"/markets?ticker={PAST}&period=15m&at=2023-05-08T23:00Z&fetch=false&tz=Asia/Kolkata")
    expect(page.locator("#placeholder")).to_contain_text("The bars of this range are missing")
    page.get_by_role("button", name="Fetch missing bars").click()
    expect(page.locator("#strip > *")).to_have_class(["stored"])
    page.get_by_label("Fetch automatically").check()
    page.locator("#chart").press("Home")
    until(page, lambda: len(candles(page)) == 600, "the second page")
    with platform.client() as client:
        bars = list(client.history(PAST, end="2023-05-10", last="150h", period="15m", fetch=False))
    assert candles(page) == drawn(bars)
    assert of_chart(page, "volume.data().map(v => v.value)") == [float(bar.volume) for bar in bars]
    page.locator("#chart").press("ArrowRight")
    expect(page.locator("#values")).to_contain_text(re.compile(r"2023-05-0\d\s\d\d:(00|15|30|45) · O"))
    with page.expect_download() as download:
        page.get_by_role("link", name="Download CSV").click()
    rows = csv.DictReader(download.value.path().read_text().splitlines())
    assert [Decimal(row["close"]) for row in rows] == [bar.close for bar in bars]
    page.get_by_label("Search markets").fill("btcusdt")
    expect(page.locator("#market-list a")).to_have_text(["BTC/USDT"])


def test_a_live_bar_moves_firings_are_marked_and_ticks_are_served(page, platform):
    page.goto(f"/markets?ticker={LIVE}&period=1s")
    expect(page.locator("#feed")).to_have_text("Live")
    expect(page.locator("#values")).to_contain_text("live")
    expect(page.locator("#values")).not_to_have_text(page.locator("#values").text_content())
    expect(page.locator("#tape tr")).to_have_count(40)
    with platform.client() as client:
        trigger = client.triggers.register(when(LIVE).moves("0.0001", in_last="10m"), cooldown="1h", notify=True)
        until(page, lambda: of_chart(page, "markers.markers()"), "a marker")
        client.triggers.cancel(trigger)
        rows = until(page, lambda: page.request.get(f"/api/ticks?ticker={LIVE}&last=5m").json()["rows"], "stored ticks")
        stored = {tick.trade_id: tick.price for tick in client.ticks(LIVE, last="1h")}
    assert {row["trade_id"]: Decimal(row["price"]) for row in rows}.items() <= stored.items()
    markup = "<img src=x><b>filled</b>"
    ports = {f"{name}_port": platform.ports[name] for name in ("request", "subscribe")}
    with UserEvents(settings=ClientSettings(**ports)) as events:
        events.send(EventType.ORDER_FILLED, markup.encode())
    page.get_by_role("link", name="Triggers").click()
    expect(page.locator("#event-list")).to_contain_text(f"Order filled. {markup}")
    expect(page.locator("#firing-list")).to_contain_text(trigger.trigger_id[:8])
    expect(page.locator("#event-list")).to_contain_text(f"The trigger {trigger.trigger_id[:8]} fired")
    page.get_by_role("textbox", name="Price").fill("123,456.50")
    page.keyboard.press("Enter")
    page.get_by_role("button", name="123,456.5").click()
    expect(page.locator("#trigger-list")).not_to_contain_text("123,456.5")


@pytest.mark.release
def test_a_contract_shows_its_book_its_funding_its_alerts_and_stored_depth(page, platform):
    ticker = "BTC/USDT:USDT.BINANCE"
    with platform.client() as client:
        alert = client.triggers.register(when(ticker).crosses("1234.5"))
        page.goto(f"/markets?ticker={ticker}&heat=true&log=true")
        expect(page.locator("#ladder tr")).to_have_count(21)
        with client.books(ticker, depth=10) as books:

            def is_the_sdks():
                book = next(iter(books))
                recent.append([[level.price, level.amount] for level in (*book.asks[::-1], *book.bids)])
                return ladder(page) in recent

            recent = []
            wait_until(is_the_sdks, what="the ladder to equal a book of the SDK", deadline_s=240)
        with client.subscribe(f"{ticker}|derivative") as states:
            rate = next(one.funding_rate for one in states if getattr(one, "funding_rate", None) is not None)
        expect(page.locator("#contract")).to_contain_text(f"{float(rate) * 100:.4f}%")
        expect(page.locator("#contract")).to_contain_text("Unit of amounts1 BTC")
        until(page, lambda: of_chart(page, "candles.priceLines().map(l => l.options().price)") == [1234.5], "the alert")
        client.triggers.cancel(alert)
        time_s, amount = until(page, lambda: of_chart(page, "panes[1].values.entries().toArray()"), "open interest")[0]
        assert Decimal(amount) == [*client.open_interest(ticker, end=time_s + 60, last="6m", unit="s")][-1].amount
        columns = "[...heat.columns].filter(one => one[1].amounts?.some(Boolean)).map(one => [...one, heat.rows])"
        loaded = f"import('/static/markets.js').then(({{heat}}) => {columns})"
        start, column, rows = until(page, lambda: page.evaluate(loaded), "a stored book")[0]
        book = client.book(ticker, at=start, unit="s")
    shown = range(rows["first"], rows["end"])
    near = [one for one in (*book.bids, *book.asks) if int(float(one.price) / rows["step"] + 0.5) in shown]
    assert sum(column["amounts"]) == pytest.approx(float(sum(one.amount for one in near)))
    page.locator("#time").fill(format_ns(start * 10**9))
    page.keyboard.press("Enter")
    expect(page.locator("#feed")).to_have_text("Stored")
    assert ladder(page) == [list(level) for level in (*book.asks[:10][::-1], *book.bids[:10])]


@pytest.mark.release
def test_a_day_of_the_calendar_is_fetched_and_a_recording_is_started_and_stopped(page, platform):
    ticker = "POL/USDT.BINANCE"
    with platform.client() as client:
        client.history(ticker, start="2024-10-01", end="2024-10-02T12:00Z", period="2h")
        page.goto("/data?tickers=pol/&day=2024-10-03")
        expect(page.get_by_role("button", name="2h bars, 2024-10-01: 100% complete")).to_be_visible()
        page.get_by_role("button", name="2h bars, 2024-10-02: 50% complete").click()
        page.get_by_role("button", name="Fetch what is missing").click()
        expect(page.get_by_role("link", name="2h bars, 2024-10-02 23:00: 100% complete")).to_be_visible()
        with page.expect_download() as download:
            page.locator("#range-csv").click()
        bars = client.history(ticker, start="2024-10-02", end="2024-10-03", period="2h", fetch=False)
        rows = csv.DictReader(download.value.path().read_text().splitlines())
        assert [Decimal(row["close"]) for row in rows] == [bar.close for bar in bars]
        page.tolerated = ("Failed to load resource: the server responded with a status of 400",)
        page.get_by_label("From (UTC)").fill("2024-10-05")
        page.locator("#range-csv").click()
        expect(page.locator("#notice")).to_contain_text("2024-10-05")
        page.get_by_label("Market or pattern").fill(ticker.lower())
        page.get_by_role("button", name="Start recording").click()
        expect(page.locator("#recording-list")).to_contain_text(ticker)
        assert [one.kinds for one in client.recordings.list() if one.name == ticker] == [("tick",)]
        page.get_by_role("button", name=f"Stop {ticker}").click()
        expect(page.locator("#recording-list")).not_to_contain_text(ticker)


@pytest.mark.release
def test_a_killed_gateway_and_web_server_are_shown_and_leave_no_gap(page, platform):
    page.tolerated = ("Failed to load resource", "WebSocket connection to")
    page.goto(f"/markets?ticker={LIVE}")
    expect(page.locator("#feed")).to_have_text("Live")
    with platform.client() as client:
        # After the feed's first report, so that the gap has a start and is wide enough to be seen.
        until(page, lambda: len(client.ticks(LIVE, last="1m")) > 10 * BUSY_RATE, "ten seconds of stored trades")
    with platform.unsupervised():
        platform.kill("gateway")
        platform.kill("ingestor")
        expect(page.locator("#notice")).to_contain_text("The gateway is not answering")
        health = {one["name"]: one["health"] for one in page.request.get("/api/system").json()["processes"]}
        assert health["gateway"] == "no answer"
    expect(page.locator("#feed")).to_have_text("Live")
    with platform.unsupervised():
        platform.kill("web")
        expect(page.locator("#notice")).to_contain_text("The web server is not answering")
    end = (int(time.time()) // 60 + 1) * 60
    expect(page.locator("#strip .repaired").first).to_be_visible()

    def has_caught_up():
        shown = [candle for candle in candles(page) if end - 3_600 <= candle[0] < end]
        is_closed = time.time() > end and shown and shown[-1][0] == end - 60
        return is_closed and shown == drawn(client.history(LIVE, end=end, unit="s", last="1h"))

    with platform.client() as client:
        until(page, has_caught_up, "the bars of the outage")
    expect(page.locator("#strip .missing")).to_have_count(0)
    expect(page.locator("#notice")).to_be_hidden()


def test_every_view_fits_a_phone_and_keeps_the_theme(page):
    page.set_viewport_size({"width": 360, "height": 700})
    page.goto("/system")
    page.get_by_role("button", name="Dark theme").click()
    # The warning is about the disk of the machine that runs the tests.
    expect(page.locator("#verdict")).to_have_text(re.compile("^(All processes are ready$|The disk is filling up)"))
    expect(page.locator("#totals dd")).to_have_text([re.compile(one) for one in (r"^\d", "B", "B free", "iB")])
    expect(page.locator("#processes")).to_contain_text(re.compile(r"jobsready[\d,.]+ [MG]iB"))
    expect(page.locator("#lag")).to_contain_text("market-tick")
    assert page.evaluate("document.documentElement.scrollWidth") == 360
    views = {"triggers": "Create alert", "data": "Recordings", "reference": "GET /api/history"}
    for view, text in (views | {f"markets?ticker={LIVE}": "ETH/USDT"}).items():
        page.goto(f"/{view}")
        expect(page.locator("main:visible")).to_contain_text(text)
        assert page.evaluate("document.documentElement.scrollWidth") == 360
        expect(page.locator("html")).to_have_attribute("data-theme", "dark")
