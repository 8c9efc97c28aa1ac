"""Host, Origin, login and limits."""

import socket
import ssl
import subprocess

import httpx
import pytest
from websockets.exceptions import ConnectionClosedError, InvalidStatus

from tests.support.client_world import BTC
from tests.support.web import stream, web_server

TOKEN = "t" * 32
BEARER = {"Authorization": f"Bearer {TOKEN}"}


@pytest.fixture
def tokens(tmp_path):
    (tmp_path / "tokens").write_text(TOKEN)
    return tmp_path / "tokens"


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "relay.test:80", "Origin": "http://relay.test:80"}, 200),
        ({"Host": "127.0.0.1.other.test"}, 403),
        ({"Origin": "http://127.0.0.1:1"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
    ],
)
def test_only_our_own_host_and_origin_are_served(http, headers, status):
    assert http.get("/api/system", headers=headers).status_code == status


def test_a_refused_websocket_gets_a_status(http):
    with pytest.raises(InvalidStatus, match="403"), stream(http, BTC, origin="http://other.test"):
        pass
    with pytest.raises(InvalidStatus, match="400"), stream(http, *[BTC] * 101):
        pass
    with stream(http, *[BTC] * 100) as opened:
        assert opened.recv()


def test_large_and_unfinished_requests_are_cut_off(http):
    with socket.create_connection(("127.0.0.1", http.base_url.port)) as unfinished:
        unfinished.sendall(b"GET / HTTP/1.1\r\nHo")
        assert http.post("/api/fetch", content=iter([b" " * 3_000] * 2)).status_code == 413
        assert unfinished.recv(1) == b""


def test_a_token_is_needed_and_revoking_it_ends_its_session_and_stream(world, live, tmp_path, tokens):
    with web_server(world.ports, tmp_path, tokens_file=tokens, sockets_max=1) as http:
        for path, methods in http.get("/api/openapi.json", headers=BEARER).json()["paths"].items():
            assert {http.request(method, path).status_code for method in methods} == {401}
        with pytest.raises(InvalidStatus, match="401"), stream(http, BTC):
            pass
        assert http.post("/api/session", json={"token": ""}).status_code == 403
        http.post("/api/session", json={"token": TOKEN})
        assert http.get("/api/system").status_code == 200
        with stream(http, BTC, additional_headers=BEARER) as opened:
            with pytest.raises(InvalidStatus, match="429"), stream(http, BTC, additional_headers=BEARER):
                pass
            tokens.write_text("")
            with pytest.raises(ConnectionClosedError, match="login has ended"):
                list(opened)
        assert http.get("/api/system").status_code == 401


def test_with_tls_the_cookie_is_secure_and_only_the_proxy_is_served(world, tmp_path, tokens):
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out crt -subj /CN=relay -addext"
    subprocess.run([*command.split(), "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True, capture_output=True)
    trust = ssl.create_default_context(cafile=tmp_path / "crt")
    files = {"certificate_file": tmp_path / "crt", "key_file": tmp_path / "key", "tokens_file": tokens}
    with web_server(world.ports, tmp_path, verify=trust, behind_proxy='["127.0.0.2"]', **files) as http:
        assert http.get("/api/system", headers=BEARER).status_code == 403
        transport = httpx.HTTPTransport(verify=trust, local_address="127.0.0.2")
        with httpx.Client(base_url=http.base_url, transport=transport, timeout=120) as proxy:
            cookie = proxy.post("/api/session", json={"token": TOKEN}).headers["set-cookie"]
    assert {"HttpOnly", "Secure", "SameSite=strict"} <= {*cookie.split("; ")}
