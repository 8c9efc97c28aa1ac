"""The page in headless Chromium, over a real gateway and real tables but without a platform."""

import pytest
from playwright.sync_api import expect

from relay.protocol.v1.recording_pb2 import RecordingHole, RecordingReply, RecordingRequest, RecordingState
from tests.integration.relay_client.test_triggers import Desk
from tests.support.client_world import BTC, minutes
from tests.support.web import chromium


def hours(first, end):
    """Hours after the start of 2023-11-15."""
    return minutes(106 + 60 * first, 106 + 60 * end)


@pytest.fixture(scope="module")
def desk(world, live):
    return Desk(world)


@pytest.fixture(scope="module")
def recordings(world):
    """The manager's list. Its first recording has lost the morning of 2023-11-16."""
    lost = RecordingHole(ticker=BTC, kind="ohlc", period_seconds=60, state="LOST", reason="<b>no source</b>")
    lost.start = hours(24, 36).start_ns
    lost.end = hours(24, 36).end_ns
    states = [RecordingState(recording={"name": "*.BINANCE", "periods": [60]}, holes={"newest": [lost]})]

    def answer(request):
        if request.action == RecordingRequest.ADD:
            states.append(RecordingState(recording=request.recording, feeds_without_standby=1))
            return RecordingReply(action=request.action, states=states[-1:])
        return RecordingReply(states=states)

    world.manager.recordings = answer
    world.manager.store(hours(0, 24))
    world.manager.store(hours(48, 72))
    return states


@pytest.fixture(scope="module")
def browser():
    with chromium() as started:
        yield started


@pytest.fixture
def page(browser, http, desk, recordings):
    opened = browser.new_page(base_url=str(http.base_url))
    errors = []
    opened.set_default_timeout(150_000)
    # The scripted manager keeps no inboxes.
    opened.route("**/api/events*", lambda route: route.fulfill(json=[]))
    opened.on("pageerror", lambda error: errors.append(error.stack))
    yield opened
    opened.close()
    assert errors == []


def call(page, module, name, *arguments):
    """Return what a function of the page returns, or the message of its error."""
    script = """([module, name, given]) => import(`/static/${module}.js`)
        .then((found) => found[name](...given))
        .then((value) => (value instanceof Map ? [...value] : value), (error) => error.message)"""
    return page.evaluate(script, [module, name, list(arguments)])


def test_the_calendar_is_one_tab_stop_and_names_holes_and_sources(page):
    page.goto("/data")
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
    expect(
        page.get_by_role("button", name="2023-11-16: 0% complete, a hole is lost unless a source is added")
    ).to_be_visible()
    page.keyboard.press("Tab")
    expect(page.locator("#range-csv")).to_be_focused()
    page.get_by_role("button", name="2023-11-15 to 2023-11-17").click()
    states = ["storedunknown", "lost unless a source is added<b>no source</b>", "missing–", "storedunknown"]
    expect(page.locator("#span-list tr")).to_contain_text(states)
    with page.expect_download() as download:
        page.locator("#range-csv").click()
    assert download.value.suggested_filename == "BTC-USDT-BINANCE-1m-20231115-20231118.csv"
    expect(page.locator("#notice")).to_contain_text("is incomplete: missing 2023-11-16T00:00:00Z to 2023-11-17")


def test_a_range_is_typed_and_fetched_and_a_recording_gets_a_standby(page, recordings):
    page.goto("/data")
    page.locator("#range-ticker").fill(BTC.lower())
    page.locator("#range-kind").select_option("1m bars")
    page.locator("#range-from").fill("2023-11-20")
    page.locator("#range-to").fill("2023-11-20")
    expect(page.locator("#span-list tr")).to_contain_text(["2023-11-21 00:00:00not stored"])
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


def test_the_logic_of_numbers_ladder_panes_heat_map_and_firings(page):
    page.goto("/health")
    for typed, read in {" 55,400.10": "55400.10", "1,234": "1234", "55400": "55400", ".5": "0.5"}.items():
        assert call(page, "numbers", "typedPrice", typed) == read
    for typed in ("55,4", "0,123", "55.400,10", "1e5", "-1", ""):
        assert call(page, "numbers", "typedPrice", typed).startswith("Expected a price such as 55,400.10")
    assert [call(page, "numbers", "grouped", text, 2) for text in ("54476", "0.123450")] == ["54,476.00", "0.12345"]

    levels = [["0.3", "0.1"], ["0.25", "0.2"], ["0.2", "9007199254740993"]]
    assert call(page, "levels", "groupLevels", levels, "0.1", "bids") == [
        ["0.30", "0.1"],
        ["0.20", "9007199254740993.2"],
    ]
    assert call(page, "levels", "groupLevels", levels[::-1], "0.1", "asks")[1] == ["0.30", "0.3"]

    readings = [{"time": 60, "text": "a", "lasts": 120}, {"time": 310, "text": "b", "lasts": 0}]
    buckets = [{"time": time} for time in range(0, 420, 60)]
    assert call(page, "series", "valuesByBucket", readings, buckets, 60) == [[60, "a"], [120, "a"], [300, "b"]]

    assert call(page, "heat", "sampleTimes", 0, 600, 60) == {"every": 1, "times": [*range(600)]}
    assert call(page, "heat", "sampleTimes", 0, 60_000, 60) == {"every": 15, "times": [*range(49_200, 60_000, 15)]}
    assert len(call(page, "heat", "sampleTimes", 0, 3_600_000, 3_600)["times"]) == 86_400 // 900

    def firing(name, *, is_replayed):
        return {"trigger_id": "t", "match_id": name, "fired_at": "1970-01-01T00:00:01Z", "is_replayed": is_replayed}

    inbox = {"openedAt": 100, "seen": None, "unread": 0, "shown": []}
    before = firing("before the tab was opened", is_replayed=False)
    first = call(page, "unread", "receive", inbox, [before])
    late = firing("late", is_replayed=False)
    second = call(page, "unread", "receive", first["after"], [late, firing("old", is_replayed=True), before])
    assert (first["fresh"], second["fresh"], second["after"]["unread"]) == ([], [late], 1)
