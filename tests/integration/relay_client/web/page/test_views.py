"""The data, triggers and system views in headless Chromium, and the page's own logic."""

import json
import re

from playwright.sync_api import expect

from relay.protocol.v1.fetch_pb2 import FetchReply, FetchState
from tests.support.client_world import BTC
from tests.support.web import until


def call(page, module, name, *arguments):
    """Return what a function of the page returns, or the message of its error."""
    script = """([module, name, given]) => import(`/static/${module}.js`)
        .then((found) => found[name](...given))
        .then((value) => (value instanceof Map ? [...value] : value), (error) => error.message)"""
    return page.evaluate(script, [module, name, list(arguments)])


def test_the_calendar_is_one_tab_stop_and_names_holes_and_sources(page):
    page.goto("/data?tickers=btc/")
    expect(page.locator("#data-path a")).to_have_text(["All years", "2023", "Nov"])
    page.get_by_role("link", name="All years").click()
    expect(page.locator("#data-columns span")).to_have_text(["2023"])
    page.keyboard.press("Tab")
    for zoomed_in in ("2023-01: 0% complete", "2023-11-09: 0% complete"):
        page.keyboard.press("Enter")
        expect(page.get_by_role("button", name=zoomed_in)).to_be_visible()
        page.keyboard.press("End")
        page.keyboard.press("ArrowLeft")
    expect(page.get_by_role("button", name="2023-11-29")).to_be_focused()
    expect(page.get_by_role("button", name="11-16: 0% complete; some is missing, could not be fetched")).to_be_visible()
    page.keyboard.press("Tab")
    expect(page.locator("#range-csv")).to_be_focused()
    page.get_by_role("button", name="2023-11-15 to 2023-11-17").click()
    states = ["storedunknown", "missing, could not be fetched<b>no source</b>", "missing–", "storedunknown"]
    expect(page.locator("#span-list tr")).to_contain_text(states)
    with page.expect_download() as download:
        page.locator("#range-csv").click()
    assert download.value.suggested_filename == "BTC-USDT-BINANCE-1m-20231115-20231118.csv"
    expect(page.locator("#notice")).to_contain_text("is incomplete: missing 2023-11-16T00:00:00Z to 2023-11-17")


def test_a_range_is_typed_and_fetched_and_a_recording_gets_a_standby(page, recordings):
    page.goto("/data?tickers=btc/")
    page.locator("#range-ticker").fill(BTC.lower())
    page.locator("#range-kind").select_option("1m bars")
    page.locator("#range-from").fill("2023-11-20")
    page.locator("#range-to").fill("2023-11-21")
    page.locator("#range-to").blur()
    expect(page.locator("#span-list tr")).to_contain_text(["2023-11-21 00:00:00outside the stored range"])
    page.get_by_role("button", name="Fetch what is missing").click()
    expect(page.get_by_role("button", name="2023-11-20: 100% complete")).to_be_visible()
    page.get_by_label("Market or pattern").fill(BTC)
    page.get_by_label("With a standby").check()
    page.get_by_role("button", name="Start recording").click()
    expect(page.locator("#recording-list")).to_contain_text("trades, with a standby")
    expect(page.locator("#recording-list")).to_contain_text("1 feed has no standby")
    assert recordings[-1].recording.standby


def test_a_firing_is_shown_in_every_view_and_announced_once(page, desk, http):
    # A headless browser has no desktop to show a notification on.
    page.add_init_script("""window.Notification = class {
        static permission = "granted";
        static async requestPermission() {}
        constructor(title, { body }) { sessionStorage.said = `${sessionStorage.said ?? ""}${title} ${body}\\n`; }
    }""")
    page.set_viewport_size({"width": 360, "height": 700})
    page.goto(f"/triggers?ticker={BTC}")
    page.get_by_label("Notify me").check()
    page.get_by_role("textbox", name="Price").fill("55,400.10")
    page.keyboard.press("Enter")
    cancel = page.get_by_role("button", name="crosses 55,400.1").bounding_box()
    assert cancel["x"] + cancel["width"] <= 360
    page.goto("/data")
    desk.fire(http.get("/api/triggers").json()[0]["trigger_id"], 1)
    expect(page.locator("#fired")).to_contain_text(f"{BTC} at 50,000.1")
    expect(page.locator("#fired")).to_contain_text(f"{BTC} crosses")
    page.goto("/reference")
    expect(page).to_have_title("(1) Reference · Market Relay")
    page.get_by_role("button", name="Dismiss").click()
    page.goto("/triggers")
    expect(page.locator("#firing-list")).to_contain_text("50,000.1")
    expect(page.locator("#fired")).to_be_hidden()
    [said] = page.evaluate("sessionStorage.said").splitlines()
    assert said.startswith(f"{BTC} fired at 50,000.1")
    assert f"{BTC} crosses" in said


def test_an_alert_that_ended_unseen_is_among_the_firings_and_events_are_sentences(page):
    alert = {"trigger_id": "ended-unseen", "pattern": "it crosses 5", "price": "5", "is_late": False}
    words = {"title": "Alert", "text": "<b>It fired.", "ticker": BTC, "at": "2024-03-01T12:00:00Z", "alert": alert}
    page.route("**/api/events*", lambda route: route.fulfill(json=[{"time": words["at"], "described": words}]))
    page.goto("/triggers")
    expect(page.locator("#firing-list")).to_contain_text(f"2024-03-01 12:00:00{BTC}5ended-un it crosses 5")
    expect(page.locator("#event-list")).to_contain_text("Alert. <b>It fired.")
    href = f"/markets?ticker={BTC}&at=2024-03-01T12:00:00Z&period=1s"
    expect(page.get_by_role("link", name="See that time")).to_have_attribute("href", href)


def test_without_a_platform_the_system_view_claims_no_health_and_has_the_archives_size(page):
    page.goto("/system")
    expect(page.locator("#verdict")).to_have_text("No process is monitored")
    expect(page.locator("#totals strong")).to_have_text(["–", re.compile(r"\d kB"), "–", "–"])
    report = {"processes": [{"title": "jobs", "health": "ready"}], "exchanges": [], "failures": [], "lag": []}
    stopped = {"lag": [{"topic": "market-tick", "is_running": False}], "disk_warning": "the disk is full"}
    assert call(page, "system", "verdictOf", report | stopped) == ["No job reads market-tick. The disk is full", "down"]
    assert call(page, "system", "verdictOf", report | {"exchanges": [{"down": 2, "reasons": []}]})[1] == "warn"


def test_a_backlog_of_live_bars_is_drawn_once(page):
    def accept(socket):
        sockets.append(socket)

    sockets = []
    page.route_web_socket(re.compile("ohlc"), accept)
    page.goto(f"/markets?ticker={BTC}&period=1m&fetch=false")
    until(page, lambda: sockets, "the page's subscription")
    page.evaluate("""import('/static/markets.js').then(({chart}) => {
        const draw = chart.draw.bind(chart);
        window.closes = new Set();
        chart.draw = () => (closes.add(chart.series.buckets.findLast(({bar}) => bar)?.bar.close), draw());
    })""")
    start = page.evaluate("new Date().toISOString().slice(0, 16) + ':00Z'")
    bar = {"type": "bar", "start": start, "open": "1", "high": "50", "low": "1", "volume": "1", "revision": 0}
    backlog = [bar | {"close": str(close)} for close in range(1, 51)]

    def is_drawn():
        # The page replaces a socket that has been silent, so a single message could be lost.
        sockets[-1].send(json.dumps(backlog))
        return page.evaluate("closes.has('50')")

    until(page, is_drawn, "the newest bar")
    expect(page.locator("#values")).to_contain_text("C 50")
    assert set(page.evaluate("[...closes]")) & {one["close"] for one in backlog} == {"50"}


def test_times_are_read_exactly_and_in_the_chosen_zone(page):
    page.goto("/health?tz=Europe/Berlin")
    script = """(texts) => import("/static/instant.js").then(({parseInstant, isoOf}) =>
        texts.map((text) => parseInstant(text, true)).map((time) => time && isoOf(time)))"""
    read = {
        "2024-03-31 01:30": "2024-03-31T00:30:00Z",
        "2024-03-31 03:30:00.000000001": "2024-03-31T01:30:00.000000001Z",
        "2024-03-01T12:00:00.25 05:30": "2024-03-01T06:30:00.250Z",
        "2024-03-01": "2024-02-29T23:00:00Z",
    }
    refused = ["2024-02-30", "2024-03-01 25:00", "2024-03-01T12:00+99:00", "0001-01-01", "1709294400", ""]
    assert page.evaluate(script, [*read, *refused]) == [*read.values(), *[None] * len(refused)]


def test_the_logic_of_numbers_ladder_panes_heat_map_and_firings(page):
    page.goto("/health")
    for typed, read in {" 55,400.10": "55400.10", "1,234": "1234", "55400": "55400", ".5": "0.5"}.items():
        assert call(page, "numbers", "typedPrice", typed) == read
    for typed in ("55,4", "0,123", "55.400,10", "1e5", "-1", ""):
        assert call(page, "numbers", "typedPrice", typed).startswith("Expected a price such as 55,400.10")
    assert [call(page, "numbers", "grouped", text, 2) for text in ("54476", "0.123450")] == ["54,476.00", "0.12345"]

    levels = [["0.3", "0.1"], ["0.25", "0.2"], ["0.2", "9007199254740993"]]
    assert call(page, "markets/levels", "groupLevels", levels, "0.1", "bids") == [
        ["0.30", "0.1"],
        ["0.20", "9007199254740993.2"],
    ]
    assert call(page, "markets/levels", "groupLevels", levels[::-1], "0.1", "asks")[1] == ["0.30", "0.3"]

    readings = [{"time": 60, "text": "a", "lasts": 120}, {"time": 310, "text": "b", "lasts": 0}]
    buckets = [{"time": time} for time in range(0, 420, 60)]
    assert call(page, "markets/series", "valuesByBucket", readings, buckets, 60) == [[60, "a"], [120, "a"], [300, "b"]]

    assert call(page, "markets/heat", "sampleTimes", 0, 600, 60) == {"every": 1, "times": [*range(600)]}
    assert call(page, "markets/heat", "sampleTimes", 0, 60_000, 60) == {
        "every": 15,
        "times": [*range(49_200, 60_000, 15)],
    }
    assert len(call(page, "markets/heat", "sampleTimes", 0, 3_600_000, 3_600)["times"]) == 86_400 // 900

    def firing(name, *, is_replayed):
        return {"trigger_id": "t", "match_id": name, "fired_at": "1970-01-01T00:00:01Z", "is_replayed": is_replayed}

    inbox = {"openedAt": 100, "seen": None, "unread": 0, "shown": []}
    before = firing("before the tab was opened", is_replayed=False)
    first = call(page, "unread", "receive", inbox, [before])
    late = firing("late", is_replayed=False)
    second = call(page, "unread", "receive", first["after"], [late, firing("old", is_replayed=True), before])
    assert (first["fresh"], second["fresh"], second["after"]["unread"]) == ([], [late], 1)


def test_a_fetch_shows_its_progress_and_is_cancelled(page, world, monkeypatch):
    running = FetchState(fetch_id="0123abcd", purpose="BACKFILL", name=BTC, kind="tick", state="RUNNING", end=10**18)
    running.MergeFrom(FetchState(progress=0.256, seconds_left=600, reason="<b>slow</b>"))
    fetches = {running.fetch_id: running}

    def answer(request):
        return FetchReply(fetches=[fetches.pop(one) for one in request.fetch_ids] or fetches.values())

    monkeypatch.setattr(world.manager, "fetches", answer)
    page.goto("/data")
    expect(page.locator("#fetch-list td")).to_contain_text(["trades, back-fill", "25.6%", "10 min", "<b>slow</b>"])
    page.get_by_role("button", name=f"Cancel trades of {BTC}").click()
    expect(page.locator("#fetch-list")).to_have_text("Nothing is being fetched.")


def test_the_calendar_and_the_selection_show_grades_and_a_poll_keeps_them(page):
    page.clock.install()
    page.goto("/data?tickers=eth/usdt&ticker=ETH/USDT.BINANCE&kind=tick&from=2023-01-01&to=2027-01-01")
    proved = page.locator('#inventory [data-grade="proved"]').first
    expect(proved).to_be_visible()
    expect(page.locator('#inventory [title*="% proved"]').first).to_be_visible()
    expect(page.locator("#grade-key")).to_contain_text("Checked")
    expect(page.locator("#span-list")).to_contain_text("100 % proved")
    with page.expect_response(re.compile("/api/inventory")) as polled:
        page.clock.fast_forward(16_000)
    assert "grades" not in polled.value.url
    expect(proved).to_be_visible()
