"""Hosts with terms of their own are used only by choice, or by a folder that used them before."""

import httpx
import pytest
from pydantic import ValidationError

from ingestors.cli import _inherit_public_data_hosts
from ingestors.settings import IngestorSettings
from relay.config import load_settings
from relay.protocol.v1 import work_pb2
from relay.supervisor.folder.data_source import record_price_source
from relay.supervisor.settings import UpSettings
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import bench, history_request, minutes

ALL = {"data.binance.vision", "data-api.binance.vision", "data-stream.binance.vision"}


def vision_hosts(settings):
    urls = [str(value) for _, value in settings.config_of("BINANCE").own]
    return {url.partition("://")[2] for url in urls if url.endswith(".vision")}


@pytest.mark.parametrize(
    ("given", "hosts"),
    [
        ({}, set()),
        ({"public_data": ["binance.vision"]}, ALL),
        ({"public_data": ["binance-archive"]}, {"data.binance.vision"}),
        ({"binance_socket_url": "wss://data-stream.binance.vision"}, {"data-stream.binance.vision"}),
        ({"public_data": ["binance.vision"], "binance_socket_url": "wss://own"}, ALL - {"data-stream.binance.vision"}),
        ({"public_data": ["binance.vision"], "simulation_url": "http://127.0.0.1:1"}, set()),
    ],
)
def test_only_named_hosts_and_explicit_urls_are_used(given, hosts):
    assert vision_hosts(IngestorSettings(**given)) == hosts


def test_an_unknown_name_is_refused_with_the_known_ones():
    with pytest.raises(ValidationError, match=r"expected one of binance\.vision, binance-archive, .*, got 'binance'"):
        IngestorSettings(public_data=["binance"])


def started(spill, **given):
    settings = _inherit_public_data_hosts(IngestorSettings(spill_path=spill, **given))
    (spill / "lock").touch()
    return vision_hosts(settings)


def test_a_new_ingestor_folder_stays_new(tmp_path):
    assert [started(tmp_path / "spill") for _ in range(2)] == [set(), set()]


def test_an_older_ingestor_folder_goes_on_as_before_until_the_user_chooses(tmp_path, monkeypatch):
    (tmp_path / "lock").touch()
    assert [started(tmp_path) for _ in range(2)] == [ALL, ALL]
    monkeypatch.setenv("RELAY_INGESTOR_PUBLIC_DATA", "[]")
    assert (
        vision_hosts(_inherit_public_data_hosts(load_settings(IngestorSettings, overrides={"spill_path": tmp_path})))
        == set()
    )


def up(folder):
    said = []
    record_price_source(UpSettings(data_folder=folder, live=True), said.append)
    return started(folder / "ingestor" / "spill"), " ".join(said)


def with_tables(folder):
    (folder / "lake").mkdir()
    (folder / "lake" / "catalog.db").touch()
    (folder / "imports-marked").write_text("live")
    (folder / "source").write_text("live\n")


def test_an_older_data_folder_is_told_at_each_start_and_a_new_one_never(tmp_path):
    new, older = tmp_path / "new", tmp_path / "older"
    new.mkdir()
    older.mkdir()
    assert up(new) == (set(), "")
    with_tables(new)
    assert up(new) == (set(), "")
    with_tables(older)
    for _ in range(2):
        hosts, said = up(older)
        assert hosts == ALL
        assert "TERMS_AND_CONDITIONS" in said


@in_loop
async def test_a_blocked_location_is_told_what_would_help_and_where_its_terms_are():
    used = bench("BINANCE", transport=httpx.MockTransport(lambda _: httpx.Response(451)))
    result = await used.run(work_pb2.DataRequest(type=work_pb2.DataRequest.SYMBOLS, ticker="BINANCE"))
    assert result.code == "BLOCKED"
    assert "TERMS_AND_CONDITIONS.md) allow your use, set RELAY_INGESTOR_PUBLIC_DATA=binance.vision" in result.message


@in_loop
async def test_a_long_fetch_of_candles_is_told_what_the_archive_would_save():
    def answer(request):
        market = {"symbol": "AB", "status": "TRADING", "baseAsset": "A", "quoteAsset": "B"}
        bodies = {"exchangeInfo": {"symbols": [market]}, "time": {"serverTime": 1_790_000_000_000}}
        body = bodies.get(request.url.path.rpartition("/")[2])
        return httpx.Response(200, json=body) if body else httpx.Response(400, json={"code": -1121})

    used, notices = bench("BINANCE", transport=httpx.MockTransport(answer)), []
    await used.runner.run(history_request("A/B.BINANCE", minutes(0, 200_000)), lambda *_: None, notices.append)
    assert notices[0].startswith("about 200 requests: Binance's public archive would replace")
    assert notices[0].endswith("set RELAY_INGESTOR_PUBLIC_DATA=binance-archive")


@pytest.mark.parametrize(("trades_a_minute", "is_told"), [(10_000, True), (10, False)])
@in_loop
async def test_the_estimate_of_a_long_fetch_of_trades_names_the_archive(trades_a_minute, is_told):
    span = minutes(0, 60)

    def answer(request):
        market = {"symbol": "AB", "status": "TRADING", "baseAsset": "A", "quoteAsset": "B"}
        asked = request.url.params
        if "startTime" in asked:
            number = int(asked["startTime"]) * trades_a_minute // 60_000
        else:
            number = int(asked.get("fromId", span.end_ns // 10**6 * trades_a_minute // 60_000))
        time_ms = number * 60_000 // trades_a_minute
        trade = {"id": number, "price": "1", "qty": "1", "quoteQty": "1", "time": time_ms, "isBuyerMaker": True}
        aggregate = {"a": number, "f": number, "l": number, "p": "1", "q": "1", "T": time_ms, "m": True}
        bodies = {
            "exchangeInfo": {"symbols": [market]},
            "time": {"serverTime": 1_790_000_000_000},
            "aggTrades": [aggregate],
        }
        return httpx.Response(200, json=bodies.get(request.url.path.rpartition("/")[2], [trade]))

    request = history_request("A/B.BINANCE", span)
    request.type = work_pb2.DataRequest.TRADES_COST
    result = await bench("BINANCE", transport=httpx.MockTransport(answer)).run(request)
    assert (result.code, result.rows) == ("", 60 * trades_a_minute), result.message
    assert result.message.endswith("set RELAY_INGESTOR_PUBLIC_DATA=binance-archive") == is_told
