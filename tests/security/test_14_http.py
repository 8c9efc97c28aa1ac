"""Status pages and the web API demand a login, and hold each user to their rights."""

import json
import socket

import httpx
import jwt
import psutil
import pytest
from playwright.sync_api import expect
from websockets.exceptions import ConnectionClosedError, InvalidStatus

from relay.config.descriptors import allow_descriptors
from relay.protocol.v1 import recording_pb2, trigger_pb2
from tests.support.keys import ROOT_PASSWORD
from tests.support.servers.keyed_relay import BTC, ETH
from tests.support.web import chromium, stream, web_server

PASSWORD, SITE = "correct horse battery", "https://dashboard.example.org"


@pytest.fixture(scope="module")
def web(keyed_processes):
    relay = keyed_processes
    urls = json.dumps({"gateway": f"http://127.0.0.1:{relay.ports['status']}/status"})
    with web_server(
        relay.ports, relay.folder, keys_folder=relay.keys.path, cors_origins=SITE, status_urls=urls
    ) as http:
        yield http


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def log_in(web, user, password=PASSWORD):
    return bearer(web.post("/api/login", json={"user": user, "password": password}).json()["access_token"])


@pytest.fixture(scope="module")
def root(web):
    return log_in(web, "root", ROOT_PASSWORD)


@pytest.fixture
def new_user(web, root, relay):
    def create(name, **rights):
        web.post("/api/users", json={"name": name, "password": PASSWORD, **rights}, headers=root).raise_for_status()
        relay.settle()
        return log_in(web, name)

    return create


def test_status_needs_its_host_and_a_token_and_outlasts_slow_clients(relay):
    unprivileged = relay.keys.add_token(relay.user().user, "script")
    relay.settle()
    allow_descriptors(2_000)
    for _ in range(1_000):
        peer = relay.opened.enter_context(socket.create_connection(("127.0.0.1", relay.ports["status"])))
        peer.sendall(b"GET /health HTTP/1.1\r\n")
    with httpx.Client(base_url=f"http://127.0.0.1:{relay.ports['status']}", trust_env=False, timeout=60) as http:
        assert http.get("/health").json() == {"ready": True}
        for path in ("/status", "/metrics"):
            attempts = (
                {},
                bearer("wrong"),
                bearer(unprivileged),
                bearer(relay.token) | {"Host": "evil.example"},
                bearer(relay.token),
            )
            assert [http.get(path, headers=headers).status_code for headers in attempts] == [401, 401, 401, 403, 200]
    assert psutil.Process(relay.gateway.pid).num_threads() < 200


def test_every_endpoint_needs_a_login_and_a_right(web, root, new_user):
    nobody, span = new_user("nobody", roles=[]), {"ticker": BTC, "last": "1h"}
    known = span | {"exchange": "BINANCE", "kind": "tick", "at": "2024-03-01"}
    known |= {"asset": "BTC", "step": 1, "first_row": 0, "rows": 1}
    for path, methods in web.get("/api/openapi.json", headers=root).json()["paths"].items():
        for method in methods if path != "/api/login" else ():
            assert web.request(method, path).status_code == 401, path
        if "get" in methods and path not in ("/api/users", "/api/events", "/api/stream"):
            asked = {one["name"] for one in methods["get"].get("parameters", ())}
            arguments = {name: value for name, value in known.items() if name in asked}
            assert web.get(path, params=arguments, headers=nobody).status_code == 403, path
    assert web.get("/api/system", headers=root).json()["processes"][0]["health"] == "ready"


def test_tickers_triggers_and_quotas_are_the_users_own(web, root, new_user):
    anna, ben = new_user("anna", tickers=["*.KRAKEN"], limits={"triggers": 1, "connections": 1}), new_user("ben")
    span = {"ticker": BTC, "last": "1h"}
    assert {
        web.get(f"/api/{path}", params=span, headers=anna).status_code for path in ("history", "ticks", "repaired")
    } == {403}
    moment = {"ticker": span["ticker"], "at": "2024-03-01"}
    for path, asked in (("moment", moment), ("book-code", moment), ("code", span)):
        assert web.get(f"/api/{path}", params=asked, headers=anna).status_code == 403
    assert web.post("/api/fetch", json=span, headers=anna).status_code == 403
    assert web.post("/api/fetch-ticks", json=span, headers=anna).status_code == 403
    assert web.post("/api/recordings", json={"name": ETH}, headers=anna).status_code == 403
    assert web.delete("/api/recordings", params={"name": ETH}, headers=anna).status_code == 403
    answers = [web.post("/api/triggers", json={"ticker": one, "price": "1"}, headers=anna) for one in (BTC, ETH, ETH)]
    assert [answer.status_code for answer in answers] == [403, 201, 429]
    assert [len(web.get("/api/triggers", headers=who).json()) for who in (anna, ben)] == [1, 0]
    path = f"/api/triggers/{answers[1].json()['trigger_id']}"
    assert [web.delete(path, headers=who).status_code for who in (ben, anna)] == [404, 204]
    with pytest.raises(InvalidStatus, match="403"), stream(web, BTC, additional_headers=anna):
        pass
    with stream(web, ETH, additional_headers=anna) as live:
        with pytest.raises(InvalidStatus, match="429"), stream(web, ETH, additional_headers=anna):
            pass
        web.patch("/api/users/anna", json={"tickers": []}, headers=root).raise_for_status()
        with pytest.raises(ConnectionClosedError, match="login has ended"):
            list(live)


def test_users_passwords_and_tokens(web, root, new_user, relay):
    carl = new_user("carl")
    token = bearer(web.post("/api/users/carl/tokens", json={"name": "ci"}, headers=carl).json()["token"])
    listing = web.get("/api/users", headers=token)
    assert [(user["name"], user["tokens"]) for user in listing.json()] == [("carl", {"ci": {"expires": None}})]
    assert "stored_key" not in listing.text
    assert "log in with your password" in web.post("/api/users/carl/tokens", json={"name": "x"}, headers=token).text
    for who, method, path, body, status in (
        (carl, "PATCH", "/carl", {"roles": ["admin"]}, 403),
        (carl, "POST", "/other/tokens", {"name": "x"}, 403),
        (token, "POST", "/carl/tokens", {"name": "x"}, 403),
        (carl, "PUT", "/other/password", {"password": "new"}, 403),
        (carl, "PUT", "/carl/password", {"password": "new", "current": "wrong"}, 403),
        (root, "POST", "", {"name": "ab", "password": PASSWORD}, 400),
        (root, "POST", "", {"name": "abc", "password": "x" * 101}, 400),
        (root, "DELETE", "/root", None, 400),
        (root, "DELETE", "/gateway", None, 403),
        (carl, "PUT", "/carl/password", {"password": "new", "current": PASSWORD}, 204),
        (carl, "GET", "", None, 401),
        (token, "DELETE", "/carl/tokens/ci", None, 204),
        (token, "GET", "", None, 401),
    ):
        assert web.request(method, f"/api/users{path}", json=body, headers=who).status_code == status, (method, path)
    carl = log_in(web, "carl", "new")
    web.delete("/api/users/carl", headers=root).raise_for_status()
    assert web.get("/api/users", headers=carl).status_code == 401
    relay.audited("login", who="carl")


def test_sessions_cannot_be_forged_and_end_at_logout(web, new_user):
    session = new_user("dora")
    claims = jwt.decode(session["Authorization"].split()[1], options={"verify_signature": False})
    for forged in (jwt.encode(claims, None, "none"), jwt.encode(claims, "k" * 32, "HS256"), "a.b.c"):
        assert web.get("/api/users", headers=bearer(forged)).status_code == 401
    assert web.get("/api/users", headers=session).status_code == 200
    web.delete("/api/session", headers=session)
    assert web.get("/api/users", headers=session).status_code == 401


def test_guessing_passwords_is_throttled(web):
    codes = [web.post("/api/login", json={"user": "erik", "password": str(n)}).status_code for n in range(20)]
    assert codes[:10] == [403] * 10
    assert 429 in codes


def test_only_a_listed_site_may_call_and_only_with_a_token(web, root):
    assert web.get("/api/users", headers=root | {"Origin": SITE}).headers["access-control-allow-origin"] == SITE
    cookie = {"Cookie": f"relay_session={root['Authorization'].split()[1]}"}
    attempts = root | {"Origin": SITE}, cookie, cookie | {"Origin": SITE}, root | {"Origin": "https://evil.example"}
    assert [web.get("/api/users", headers=headers).status_code for headers in attempts] == [200, 200, 403, 403]


@pytest.mark.release
def test_the_page_logs_in_with_a_password_and_out_again(web):
    with chromium() as browser:
        page = browser.new_page()
        page.goto(f"{web.base_url}/system")
        page.get_by_label("User", exact=True).fill("root")
        page.get_by_label("Password").fill(ROOT_PASSWORD)
        page.keyboard.press("Enter")
        expect(page.locator("#verdict")).to_have_text("All processes are ready")
        page.locator("#logout").click()
        expect(page.locator("#login")).to_be_visible()


def test_a_spread_needs_each_of_its_markets_and_a_fetch_of_an_asset_needs_its_role(web, new_user):
    spread = {"on": "funding_spread", "ticker": "BTC/USDT:USDT.BINANCE,BTC/USDT:USDT.OKX", "price": "1"}
    narrow = new_user("narrow", tickers=["*.BINANCE"])
    assert web.post("/api/triggers", json=spread, headers=narrow).status_code == 403
    blind = new_user("blind", roles=["triggers"])
    assert web.post("/api/triggers", json=spread | {"ticker": "BTC"}, headers=blind).status_code == 403
    assert web.get("/api/overview", headers=blind).status_code == 403
    fetch = {"asset": "BTC", "last": "1h", "fetch": "true"}
    assert web.get("/api/across", params=fetch, headers=new_user("onlooker", roles=["read"])).status_code == 403


def test_the_page_names_its_user_and_asks_for_nothing_that_is_denied(web, new_user):
    new_user("clara", roles=["read"], tickers=[ETH])
    with chromium() as browser:
        page, denied = browser.new_page(), []
        page.on("response", lambda response: response.status == 403 and denied.append(response.url))
        page.goto(f"{web.base_url}/system")
        page.get_by_label("User", exact=True).fill("clara")
        page.get_by_label("Password").fill(PASSWORD)
        page.keyboard.press("Enter")
        expect(page.locator("#denied")).to_be_visible()
        expect(page.locator("#who")).to_have_text("clara")
        expect(page.locator("#views a:visible")).to_have_text(["Markets", "Assets", "Data"])
        for view, asked in (("markets", "**/api/history*"), ("data", "**/api/inventory*")):
            with page.expect_response(asked):
                page.goto(f"{web.base_url}/{view}")
    assert denied == []


def test_an_alert_of_the_page_notifies_the_user_who_made_it(web, relay, new_user):
    alerted = new_user("alerted")
    trigger_id = web.post("/api/triggers", json={"ticker": BTC, "price": "1"}, headers=alerted).json()["trigger_id"]
    admin = relay.client(relay.user(roles=["admin", "triggers"]))
    [trigger] = [one for one in admin.triggers.list() if one.trigger_id == trigger_id]
    assert trigger_pb2.CEPTriggerRequest.FromString(trigger.definition).notify_user == "alerted"
    web.delete(f"/api/triggers/{trigger_id}", headers=alerted).raise_for_status()


def test_the_page_shows_an_administrator_every_recording_and_tells_them_of_stalls(web, root, relay):
    key = relay.user()
    relay.client(key).recordings.add(BTC)
    web.post("/api/recordings", json={"name": ETH}, headers=root).raise_for_status()
    assert {one["name"] for one in web.get("/api/recordings", headers=root).json()} >= {BTC, ETH}
    states = relay.ask(relay.keys.part("web"), recording_pb2.RecordingRequest()).states
    assert {(one.recording.name, one.recording.notify_user) for one in states} >= {(BTC, key.user), (ETH, "root")}
    for name in (BTC, ETH):
        assert web.delete("/api/recordings", params={"name": name}, headers=root).status_code == 204
    assert not relay.client(key).recordings.list()


def test_the_page_shows_and_cancels_a_fetch_only_for_its_owner_and_an_administrator(web, root, relay, new_user):
    client = relay.client(relay.user())
    client.recordings.add(BTC, since="2024-01-01")
    [fetch] = client.fetches.list()
    stranger = new_user("stranger")
    assert web.get("/api/fetches", headers=stranger).json() == []
    assert web.delete("/api/fetches", params={"name": fetch.fetch_id}, headers=stranger).status_code == 404
    assert relay.client(relay.user()).fetches.cancel(fetch) == []
    assert web.delete("/api/fetches", params={"name": fetch.fetch_id}, headers=root).status_code == 204
    assert client.recordings.list()[0].since is None
    client.recordings.remove(BTC)
