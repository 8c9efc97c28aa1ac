"""The HTTP and WebSocket API over a real gateway and real tables."""

import csv
import json
import socket
from datetime import UTC, datetime

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from fsspec.implementations.http import HTTPFileSystem

from relay.model.times import format_ns
from relay.protocol.v1.market_pb2 import Gap
from relay.protocol.v1.request_pb2 import HistoryReadyNotification
from tests.integration.relay_client.stored.test_stored_ticks import store
from tests.support.client_world import BTC, minutes
from tests.support.feeds.live_world import BTC_TICK
from tests.support.processes import wait_until
from tests.support.web import messages, stream


def span(first, end):
    return {"start": format_ns(minutes(first, end).start_ns), "end": format_ns(minutes(first, end).end_ns)}


def test_every_format_holds_what_the_sdk_returns(world, http):
    def get(form):
        return http.get("/api/history", params={"ticker": BTC, **span(0, 1_200), "format": form}).raise_for_status()

    answer = get("json").json()
    with world.client() as client:
        bars = client.history(BTC, **span(0, 1_200)).to_arrow()
    for table in (
        pa.ipc.open_stream(get("arrow").content).read_all(),
        pq.read_table(pa.BufferReader(get("parquet").content)),
    ):
        assert table.equals(bars)
        assert json.loads(table.schema.metadata[b"market_relay"])["coverage"] == answer["coverage"] == [span(0, 1_200)]
    for rows in (answer["rows"], csv.DictReader(get("csv").text.splitlines())):
        assert [(int(row["trades"]), row["volume"]) for row in rows] == [(n, "0.0000001") for n in range(1_200)]
    documented = http.get("/api/openapi.json").json()["paths"]["/api/history"]["get"]["responses"]["200"]
    schema = documented["content"]["application/json"]["schema"]
    assert (schema["required"], schema["properties"]["rows"]["items"]["required"]) == ([*answer], [*answer["rows"][0]])


def test_a_filled_gap_is_marked_as_repaired_and_one_without_a_start_at_its_end(world, http):
    def filled(first, **times):
        ids = {"from_trade_id": str(first), "to_trade_id": str(first + 1)}
        return Gap(ticker=BTC, state=Gap.FILLED, **ids, **times)

    first, second, third = (minutes(at, at + 1).start_ns for at in (1, 2, 3))
    store(world, filled(10, to_time=first), filled(20, from_time=second, to_time=third))
    assert http.get("/api/repaired", params={"ticker": BTC, **span(0, 5)}).json() == [
        {"start": format_ns(first), "end": format_ns(first + 1)},
        {"start": format_ns(second), "end": format_ns(third + 1)},
    ]


def test_a_read_without_fetch_names_what_is_missing_and_a_fetch_reports_progress(world, http):
    world.manager.store(minutes(2_000, 2_005))
    query = {"ticker": BTC, **span(2_000, 2_010)}
    stored = http.get("/api/history", params=query | {"fetch": False}).json()
    assert (stored["status"], len(stored["rows"]), stored["missing"]) == ("PARTIAL", 5, [span(2_005, 2_010)])
    world.manager.hold.set()
    with http.stream("POST", "/api/fetch", json=query) as response:
        lines = map(json.loads, response.iter_lines())
        assert {"progress": 0.5} in lines
        world.manager.hold.clear()
        assert [*lines][-1]["done"]["missing"] == []


def test_an_unknown_market_is_an_error_and_not_an_empty_file(world, http, monkeypatch):
    monkeypatch.setattr(world.manager, "script", lambda _: (HistoryReadyNotification.NOT_FOUND, "UNKNOWN_SYMBOL", []))
    response = http.get("/api/history", params={"ticker": "NO/SUCH.BINANCE", "format": "csv", **span(0, 5)})
    assert (response.status_code, response.json()["field"]) == (404, "ticker")


def test_times_and_periods_as_people_type_them(http):
    url = f"/api/history?ticker={BTC}&fetch=false&last=1h&end="
    for end in ("2020-01-01T05:30:00+05:30", "2020-01-01 02:00+02:00", "2020-01-01 00:00Z"):
        assert http.get(url + end).json()["missing"][0]["end"] == "2020-01-01T00:00:00Z"
    assert "has no zone" in http.get(url + "2020-01-01 02:00").json()["message"]
    assert http.get(url + "1700000000").json()["message"].startswith("end: expected a time such as")
    assert '"done"' in http.post("/api/fetch", json={"ticker": BTC, "period": 60, **span(3_000, 3_002)}).text


@pytest.mark.parametrize(
    ("path", "field"),
    [
        ("history?last=1h", "ticker"),
        ("history?ticker=%00<b>&last=1h", "ticker"),
        (f"history?ticker={BTC}", "start"),
        (f"history?ticker={BTC}&last=soon", "last"),
        (f"history?ticker={BTC}&last=1h&end=never", "end"),
        (f"history?ticker={BTC}&last=1h&period=0", "period"),
        (f"history?ticker={BTC}&last=1h&format=xls", "format"),
        (f"history?ticker={BTC}&last=1h&peroid=5m", "peroid"),
        (f"repaired?ticker={BTC}&ticker=ETH/USDT.BINANCE&last=1h", "ticker"),
        (f"history?ticker={BTC}&start=2020-01-01", "start"),
        (f"ticks?ticker={BTC}&last=2d", "last"),
        ("ticks?ticker=NO/SUCH.BINANCE&last=1h", "ticker"),
        (f"records?ticker={BTC}&kind=quote&last=2d", "last"),
        ("inventory?within=2024-13", "within"),
        ("inventory?within=2024-02-30", "within"),
        (f"moment?ticker={BTC}&at=1700000000", "at"),
        ("moment?ticker=NO/SUCH.BINANCE&at=2024-03-01", "ticker"),
        ("code?ticker=';--&last=1h", "ticker"),
        (f"code?ticker={BTC}&last=1h&kind=gap", "kind"),
        ("verdicts?start=soon", "start"),
        (f"spans?ticker={BTC}&last=1h&kind=nothing", "kind"),
        (f"spans?ticker={BTC}&last=1h&period=0", "period"),
        ("system-history?seconds=1", "seconds"),
        ("symbols?limit=0", "limit"),
        ("statistics?exchange=a+b", "exchange"),
        (f"stream?topic={BTC}|ohlc:0", "topic"),
        ("stream?topic=RESPONSE:1", "topic"),
    ],
)
def test_a_bad_parameter_is_named(http, path, field):
    response = http.get(f"/api/{path}")
    assert (response.status_code // 100, response.json()["field"]) == (4, field), response.text


@pytest.mark.parametrize("price", [1.5, "abc", "NaN", "1e999999", "\ud800"])
def test_a_bad_price_is_named(http, price):
    body = json.dumps({"ticker": BTC, "price": price})
    response = http.post("/api/triggers", content=body, headers={"Content-Type": "application/json"})
    assert (response.status_code, response.json()["field"]) == (400, "price")


def test_a_client_that_does_not_read_is_conflated_while_another_gets_every_tick(live, http):
    narrow = socket.socket()
    narrow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    narrow.connect(("127.0.0.1", http.base_url.port))
    total, step = 50_000, 500
    with stream(http, BTC, sock=narrow, max_queue=1) as slow, stream(http, BTC) as quick:
        live.until_subscribed(BTC_TICK)
        ticks = (message for message in messages(quick) if message["type"] == "tick")
        for first in range(1, total, step):
            live.trade(numbers := range(first, first + step))
            assert [int(next(ticks)["trade_id"]) for _ in numbers] == [*numbers]
        kinds = []
        for message in messages(slow):
            kinds.append(message["type"])
            if message.get("trade_id") == str(total):
                break
    assert (message["price"], message["amount"]) == ("542.13", "1.005")
    assert "conflated" in kinds
    wait_until(lambda: BTC_TICK.encode() not in live.subscribed(), what="the last client's unsubscription")


def test_an_unknown_market_is_reported_on_the_stream(http):
    with stream(http, "NO/SUCH.BINANCE") as unknown:
        assert next(messages(unknown))["code"] == "UNKNOWN_SYMBOL"


class HttpFiles(HTTPFileSystem):
    def modified(self, path):
        return datetime.now(UTC)


def test_data_tools_read_the_urls_as_files(world, http):
    world.manager.store(minutes(4_000, 4_024))
    query = {"ticker": BTC, **span(4_000, 4_030), "fetch": False}
    urls = {
        form: str(http.build_request("GET", "/api/history", params=query | {"format": form}).url)
        for form in ("csv", "parquet")
    }
    assert (
        len(pl.read_csv(urls["csv"]))
        == len(pl.read_parquet(urls["parquet"]))
        == len(pd.read_parquet(urls["parquet"]))
        == 24
    )
    # DuckDB would download its own HTTP extension; through fsspec it sends the same HEAD and ranges.
    with duckdb.connect(config={"autoinstall_known_extensions": False, "autoload_known_extensions": False}) as database:
        database.register_filesystem(HttpFiles())
        assert len(database.read_parquet(urls["parquet"]).fetchall()) == 24


def test_ranges_are_cut_from_the_answer_that_head_described(world, http):
    world.manager.store(minutes(5_000, 5_002))
    url = http.build_request("GET", "/api/history", params={"ticker": BTC, **span(5_000, 5_009), "fetch": False}).url
    whole, head = http.get(url).content, http.head(url)
    assert (head.content, head.headers["Content-Length"], head.headers["Relay-Status"]) == (
        b"",
        str(len(whole)),
        "PARTIAL",
    )
    world.manager.store(minutes(5_002, 5_009))
    for asked, part in {"0-3": whole[:4], "-8": whole[-8:], "10-": whole[10:], "5-999999": whole[5:]}.items():
        answer = http.get(url, headers={"Range": f"bytes={asked}"})
        assert (answer.status_code, answer.content, answer.headers["ETag"]) == (206, part, head.headers["ETag"])
    assert http.get(url, headers={"Range": "bytes=999999-"}).status_code == 416
    assert http.head(url).headers["ETag"] != head.headers["ETag"]
    assert http.get(url, headers={"Range": "bytes=0-3", "If-Match": head.headers["ETag"]}).status_code == 412
    assert http.head("/api/history").status_code == 400
