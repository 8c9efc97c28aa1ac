"""Alerts on an asset's funding spread and on a basis: in the SDK, as a command and over HTTP."""

import json
import time

import pytest
from playwright.sync_api import expect

from relay.errors import PeerError
from relay.manager.triggers.engine import TriggerRegistry, TriggerRules
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.v1 import market_pb2, request_pb2
from relay.protocol.v1.recording_pb2 import Recording, RecordingReply, RecordingState
from relay.protocol.v1.request_pb2 import SubmitResponse
from relay_client import AssetWarning, NotifierWarning, n_of, when
from tests.integration.relay_client.test_commands import relay
from tests.integration.relay_client.test_triggers import Desk
from tests.support.client_world import ready_world
from tests.support.stored.asset_rows import T0, AssetTables, perpetual, steps, tickers
from tests.support.web import shared_window, watched_page, web_server

MARKETS = tuple(perpetual("NEIRO", exchange) for exchange in ("BINANCE", "BYBIT"))
NAMESAKE = perpetual("NEIRO", "BITGET")


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("alerts")
    with ready_world(folder, lacks_notifier=True) as running:
        start_ns = time.time_ns() // SECOND_NS * SECOND_NS - T0 - HOUR_NS
        times = steps(start_ns, start_ns + HOUR_NS)
        prices = dict.fromkeys(MARKETS, 1.0) | {NAMESAKE: 200.0, perpetual("LONE", "BYBIT"): 1.0}
        stored = AssetTables(running.tables, folder)
        stored.store(*(tickers(ticker, times, price) for ticker, price in prices.items()))
        stored.note_recordings(*((ticker, "derivative", start_ns, True) for ticker in prices))
        desk = Desk(running)
        desk.book = TriggerRegistry(TriggerRules(), exchanges={"BINANCE", "BYBIT", "BITGET"})
        running.manager.symbols = lambda query: request_pb2.SymbolReply(
            status=request_pb2.SymbolReply.OK, markets=[market_pb2.Market(market_id=query.ticker)]
        )
        yield running


@pytest.fixture(scope="module")
def client(world):
    with world.client() as opened:
        yield opened


def test_an_asset_stands_for_its_recorded_perpetuals_without_a_namesake(client):
    spread = when("neiro").funding_spread().crosses_above("0.0005")
    for pattern in (spread, spread.times(2, in_last="1h"), n_of(1, spread, in_last="1h")):
        assert client.triggers.register(pattern, listen=False).tickers == MARKETS


def test_an_asset_on_one_exchange_is_refused(client):
    with pytest.raises(PeerError, match=r"`derivative`, found LONE/USDT:USDT\.BYBIT; run `relay record add LONE`"):
        client.triggers.register(when("LONE").funding_spread().crosses_above("0.0005"))


def test_notify_warns_if_the_platform_runs_no_notifier(client):
    with pytest.warns(NotifierWarning, match="RELAY_UP_NOTIFY_URLS") as caught:
        trigger = client.triggers.register(when(MARKETS[0]).basis_bps.crosses("20"), notify=True, listen=False)
    assert (trigger.notify_user, caught[0].filename) == ("local", __file__)


def test_a_market_that_is_left_out_until_it_settles_is_named(world, client):
    with pytest.warns(AssetWarning, match=f"leaves out {NAMESAKE} until the next settlement"):
        client.triggers.register(when(MARKETS[0]).funding_spread(NAMESAKE).crosses("0.0005"), listen=False)
    done = relay(world, "triggers", "add", MARKETS[0], NAMESAKE, "--on", "funding_spread", "--above", "0.1")
    assert "until the next settlement" in done.stderr


def test_the_command_adds_an_alert_that_notifies(world):
    options = ["--on", "funding_spread", "--above", "0.1", "--funding-period", "365d", "--json"]
    done = relay(world, "triggers", "add", "neiro", *options)
    added = json.loads(done.stdout)
    assert (added["tickers"], added["notify_user"]) == (list(MARKETS), "local")
    assert added["pattern"]["steps"][0]["series"]["funding_period_ms"] == str(365 * 86_400_000)
    assert "runs no notifier" in done.stderr


def test_the_removal_of_a_recording_names_the_trigger_that_keeps_its_feed(world, client, monkeypatch):
    def recordings(request):
        state = RecordingState(recording=Recording(name="LONE/USDT:USDT.BYBIT", kinds=["derivative"]))
        return RecordingReply(action=request.action, states=[state])

    monkeypatch.setattr(world.manager, "recordings", recordings)
    trigger = client.triggers.register(when("LONE/USDT:USDT.BYBIT").basis_bps.crosses("20"), listen=False)
    done = relay(world, "record", "remove", "LONE/USDT:USDT.BYBIT")
    [warning] = done.stderr.splitlines()
    assert (done.returncode, f"`relay triggers cancel {trigger.trigger_id}`" in warning) == (0, True)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ([MARKETS[0]], "either --above or --below"),
        ([MARKETS[0], "--above", "0.05%"], "0.05 % is 0.0005"),
        ([*MARKETS, "--above", "1"], "expected one market for price, got 2"),
        ([MARKETS[0], "--above", "1", "--funding-period", "1d"], "only for funding_spread"),
    ],
)
def test_the_command_refuses_wrong_arguments(world, arguments, reason):
    assert reason in relay(world, "triggers", "add", *arguments).stderr


def test_the_form_adds_a_spread_in_percent_and_a_negative_basis(world, tmp_path):
    with web_server(world.ports, tmp_path) as http, shared_window(str(http.base_url)) as window:
        refused = http.post("/api/triggers", json={"ticker": "NEIRO", "on": "basis_bps", "price": "1"})
        assert (refused.status_code, refused.json()["field"]) == (400, "ticker")
        with watched_page(window) as page:
            page.goto("/triggers?on=funding_spread&asset=neiro")
            page.get_by_label("Percent for 8 hours").fill("0.07")
            page.keyboard.press("Enter")
            expect(page.locator("#trigger-list")).to_contain_text(f"for 8h crosses 0.0007 among {', '.join(MARKETS)}")
            expect(page.locator("#alert-warning")).to_contain_text("runs no notifier")
            page.get_by_label("Watch").select_option("a basis")
            page.locator("#alert-ticker").fill(MARKETS[1])
            page.get_by_label("Basis points").fill("-12.5")
            page.get_by_role("button", name="Create alert").click()
            expect(page.locator("#trigger-list")).to_contain_text(f"{MARKETS[1]} basis_bps crosses -12.5")


def test_the_removal_of_a_recording_says_if_it_cannot_list_the_triggers(world, monkeypatch):
    state = RecordingState(recording=Recording(name="LONE/USDT:USDT.BYBIT", kinds=["derivative"]))
    refusal = SubmitResponse(status=SubmitResponse.INVALID, error_code="DENIED", error_message="no such role")
    monkeypatch.setattr(world.manager, "recordings", lambda asked: RecordingReply(action=asked.action, states=[state]))
    monkeypatch.setattr(world.manager, "triggers", lambda _: refusal)
    done = relay(world, "record", "remove", "LONE/USDT:USDT.BYBIT")
    assert (done.returncode, done.stdout) == (0, "stopped recording LONE/USDT:USDT.BYBIT\n")
    assert "warning: the triggers could not be listed" in done.stderr
