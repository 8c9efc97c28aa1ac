"""Kraken Futures and MEXC on real messages, and the units of their REST answers."""

import json
from collections import defaultdict
from decimal import Decimal

import pytest

from ingestors.doctor.run import examine
from ingestors.engine.values import Listing
from ingestors.exchanges.declared.forms import forms_of
from ingestors.exchanges.declared.protocol import DeclaredProtocol
from ingestors.exchanges.krakenfutures.capture import CONNECTION as KRAKEN_CONNECTION
from ingestors.exchanges.krakenfutures.declaration import CONTRACTS as KRAKEN
from ingestors.exchanges.mexc.capture import CONNECTION as MEXC_CONNECTION
from ingestors.exchanges.mexc.declaration import CONTRACTS as MEXC
from ingestors.feeds.engine.values import BadMessage, Refused, Subscribed
from ingestors.fetch.engine.values import BarsWanted
from ingestors.settings import IngestorSettings
from ingestors.simulation.server import SimulatedExchange
from relay.errors import PeerError
from relay.files.captures import CaptureOptions
from relay.model.books.levels import PriceLevels
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import from_scaled
from relay.model.tickers import parse_ticker
from relay.model.venues import usual_unit
from tests.conformance.test_adapters import NOON, fields
from tests.conformance.test_recorded_books import Recording, path_of
from tests.integration.ingestors.exchanges.test_binance_family import listings_from, recorded_market_list
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import bench


def protocol_of(segment, kind, *symbols):
    protocol = DeclaredProtocol(forms_of(next(one for one in segment.feeds if one.kind == kind), segment))
    tickers = (parse_ticker(f"C{at}/USD:USD.ANY") for at in range(len(symbols)))
    protocol.subscribe([Listing(ticker, one, socket_symbol=one) for ticker, one in zip(tickers, symbols, strict=True)])
    return protocol


def events_of(protocol, message):
    return list(protocol.on_message(json.dumps(message).encode(), NOON))


def real_messages(recorded_data, venue, segment, connection):
    """Yield each message with its one event of each kind."""
    lines = path_of(recorded_data, Recording("single-messages.jsonl")).read_text().splitlines()
    texts = [one["message"].encode() for one in map(json.loads, lines) if one["exchange"] == venue]
    assert texts
    for text in texts:
        assert not any(protocol_of(segment, feed.kind).undeclared_fields(text) for feed in segment.feeds)
        events = list(connection("wss://example/edge", CaptureOptions(), {}).on_message(text, NOON))
        assert not [event for _, event in events if isinstance(event, BadMessage)]
        yield json.loads(text, parse_float=Decimal), dict(events)


def trades_of(event):
    return [(one.exchange_id, *fields("", one)[2:]) for one in event.trades]


def state_of(event):
    [state] = event.messages
    texts = state.mark_price, state.index_price, state.funding_rate, state.open_interest
    return [Decimal(text or 0) for text in texts] + [state.funding_time // 10**6]


def levels_of(change):
    book = PriceLevels(0, 0)
    book.apply_json(change.bids, change.asks, 0)
    return [
        [list(map(from_scaled, one, book.decimals, strict=False)) for one in book.side(is_ask, 0, 9)]
        for is_ask in (False, True)
    ]


def test_real_messages_of_kraken_futures_keep_their_values(recorded_data):
    for sent, events in real_messages(recorded_data, "cryptofacilities", KRAKEN, KRAKEN_CONNECTION):
        if sent["feed"] == "trade":
            order = sent["price"], sent["qty"], sent["side"] == "buy"
            assert trades_of(events["tick"]) == [(sent.get("uid", ""), sent["time"] * 10**6, *order)]
            forced = events["liquidation"].messages if "liquidation" in events else []
            found = [(Decimal(one.price), Decimal(one.amount), not one.is_long) for one in forced]
            assert found == ([order] if sent["type"] == "liquidation" else [])
        elif sent["feed"] == "ticker":
            keys = "markPrice", "index", "relative_funding_rate", "openInterest", "next_funding_rate_time"
            assert state_of(events["derivative"]) == [sent.get(key, 0) for key in keys]
        else:
            sides = sent if "bids" in sent else defaultdict(list, {"bids" if sent["side"] == "buy" else "asks": [sent]})
            levels = [[[one["price"], one["qty"]] for one in sides[key] if one["qty"]] for key in ("bids", "asks")]
            assert (levels_of(events["book"]), events["book"].sequence) == (levels, sent["seq"])


def test_real_messages_of_mexc_keep_their_values(recorded_data):
    states = {
        "push.ticker": ("fairPrice", "indexPrice", "fundingRate", "holdVol", ""),
        "push.fair.price": ("price", "", "", "", ""),
        "push.index.price": ("", "price", "", "", ""),
        "push.funding.rate": ("", "", "rate", "", "nextSettleTime"),
    }
    for sent, events in real_messages(recorded_data, "mexc futures", MEXC, MEXC_CONNECTION):
        data = sent["data"]
        if sent["channel"] == "push.deal":
            by_time = sorted(data, key=lambda one: one["t"])
            trades = [(one["i"], one["t"] * 10**6, one["p"], one["v"], one["T"] == 1) for one in by_time]
            assert trades_of(events["tick"]) == trades
        elif sent["channel"] == "push.depth":
            levels = [[one[:2] for one in data[key] if one[1]] for key in ("bids", "asks")]
            assert (levels_of(events["book"]), events["book"].previous) == (levels, data["version"] - 1)
        else:
            assert state_of(events["derivative"]) == [data.get(key, 0) for key in states[sent["channel"]]]


TICKER = {"feed": "ticker", "product_id": "PF_AUSD", "time": NOON // 10**6, "index": 5, "openInterest": 7}
TICKER |= {"markPrice": 1.2345678901234567e-05, "next_funding_rate_time": (NOON + HOUR_NS) // 10**6}


def test_a_rate_that_kraken_leaves_out_is_unknown():
    [state] = events_of(protocol_of(KRAKEN, "derivative", "PF_AUSD"), TICKER)[-1].messages
    assert (state.funding_rate, state.funding_interval_seconds) == ("", 3_600)


def test_an_absolute_rate_without_the_relative_one_is_reported_and_not_stored():
    *_, states, report = events_of(protocol_of(KRAKEN, "derivative", "PF_AUSD"), TICKER | {"funding_rate": 3})
    assert states.messages[0].funding_rate == ""
    assert "relative_funding_rate is missing" in report.text


def test_krakens_alerts_refuse_only_an_unknown_market():
    protocol = protocol_of(KRAKEN, "book", "PF_AUSD", "PF_BUSD")
    assert events_of(protocol, {"event": "alert", "message": "Already subscribed to feed, re-requesting"}) == []
    [refusal] = events_of(protocol, {"event": "alert", "message": "Couldn't subscribe to invalid product `PF_BUSD`"})
    assert (type(refusal), refusal.ticker) == (Refused, "C1/USD:USD.ANY")


def test_mexcs_nameless_acknowledgements_stay_in_step_after_a_refusal():
    protocol = protocol_of(MEXC, "tick", "A_USDT", "B_USDT")
    [refusal] = events_of(protocol, {"channel": "rs.error", "data": "Contract [A_USDT] not exists"})
    assert (type(refusal), refusal.ticker) == (Refused, "C0/USD:USD.ANY")
    assert events_of(protocol, {"channel": "rs.sub.deal", "data": "success"}) == [Subscribed("C1/USD:USD.ANY")]


def test_mexcs_numbers_with_an_exponent_are_exact():
    data = b'{"asks":[[1.25E-7,1.7780261E7,2]],"bids":[],"begin":4,"end":6}'
    text = b'{"channel":"push.depth","symbol":"A_USDT","ts":1700000000000,"data":%b}' % data
    [change] = protocol_of(MEXC, "book", "A_USDT").on_message(text, NOON)
    assert (levels_of(change), change.previous) == ([[], [[Decimal("0.000000125"), 17_780_261]]], 3)


@pytest.mark.ci
@in_loop
async def test_krakens_real_contracts_have_the_same_sizes_and_tickers_with_and_without_their_list(recorded_data):
    answer = recorded_market_list(recorded_data, "kraken-futures-2021.gz")
    found = await listings_from(answer, "BTC/USD:BTC.KRAKENFUTURES", "base_url")
    sizes = {one["symbol"].upper(): one["contractSize"] for one in answer["instruments"] if one["tradeable"]}
    assert {one.socket_symbol: one.unit.size for one in found.values()} == sizes
    captured = KRAKEN_CONNECTION("", CaptureOptions(), {})
    for ticker, one in found.items():
        assert (ticker, one.unit) == (captured.ticker_of(one.socket_symbol), usual_unit(one.ticker))


@pytest.mark.ci
@pytest.mark.parametrize(
    "ticker", ["BTC/USDT:USDT.MEXC", "BTC/USDT.MEXC", "BTC/USD:USD.KRAKENFUTURES", "BTC/USD:BTC.BINANCE"]
)
@in_loop
async def test_statistics_are_in_the_two_assets_and_bars_in_the_markets_unit(ticker):
    async with SimulatedExchange(clock=lambda: NOON, limits=GENEROUS) as server:
        exchange = bench(ticker.rpartition(".")[2], simulation_url=server.url).exchange
        try:
            part = exchange.of(ticker)
            listings = await part.markets.all()
            [fetch] = part.adapter.statistics_calls(listings, now_ns=lambda: NOON)
            [day] = [row for row in (await fetch()).rows if str(row.ticker) == ticker]
            wanted = BarsWanted(3_600, Range(NOON - HOUR_NS, NOON), 1)
            bar = (await part.adapter.fetch_bars_page(listings[ticker], wanted)).rows[-1]
        finally:
            await exchange.close()
    assert day.low <= day.quote_volume / day.volume <= day.high
    least, most = (listings[ticker].unit.quote_amount(bar.volume, price) for price in (bar.low, bar.high))
    assert least < day.quote_volume < 100 * most
    assert bar.quote_volume is None or least <= bar.quote_volume <= most


@pytest.mark.ci
@in_loop
async def test_mexcs_spot_markets_say_that_books_and_quotes_are_not_served():
    async with SimulatedExchange() as server:
        exchange = bench("MEXC", simulation_url=server.url).exchange
        try:
            assert (await exchange.markets.find("BTC/USDT.MEXC", kind="tick")).native_symbol == "BTC/USDT"
            for kind in ("book", "quote"):
                with pytest.raises(PeerError, match="only trades and candles"):
                    await exchange.markets.find("BTC/USDT.MEXC", kind=kind)
        finally:
            await exchange.close()


@pytest.mark.ci
def test_mexcs_contracts_name_their_assets_as_its_spot_markets_do():
    captured = MEXC_CONNECTION("", CaptureOptions(), {})
    for own, usual in pytest.importorskip("ccxt").mexc().commonCurrencies.items():
        assert captured.ticker_of(f"{own}_USDT") == f"{usual}/USDT:USDT.MEXC"


@pytest.mark.release
@pytest.mark.parametrize(
    ("api", "symbol", "part"),
    [
        ("binance-coinm", "BTC/USD:BTC", "BINANCE:coinm"),
        ("binanceus", "BTC/USDT", "BINANCEUS"),
        ("krakenfutures", "BTC/USD:USD", "KRAKENFUTURES"),
        ("mexc", "BTC/USDT:USDT", "MEXC:contracts"),
        ("upbit", "BTC/USDT", "UPBIT"),
        ("bitstamp", "BTC/USD", "BITSTAMP"),
    ],
)
@in_loop
async def test_the_doctor_finds_nothing_wrong_at_the_stand_in(api, symbol, part):
    async with SimulatedExchange(limits=GENEROUS) as server:
        server.drive(api, symbol, 50)
        settings = IngestorSettings(simulation_url=server.url)
        names = [part.partition(":")[0]]
        found = await examine(settings, names, listen_ns=3 * SECOND_NS, deadline_seconds=300, with_segments=True)
    assert [one for one in found if one.state == "wrong"] == []
    own = [one for one in found if one.exchange == part and "route" not in one.name]
    assert {"tick stream", "book stream", "quote stream", "bars"} <= {one.name for one in own}
    assert [one for one in own if one.state != "ok"] == []


def test_a_skipped_trade_of_kraken_futures_is_an_interruption_and_the_next_is_kept():
    protocol = protocol_of(KRAKEN, "tick", "PF_A", "PF_B")

    def event_names(symbol, count):
        trade = {"uid": f"id-{count}", "side": "buy", "type": "fill", "time": NOON // 10**6, "qty": 1, "price": 2}
        events = events_of(protocol, {"feed": "trade", "product_id": symbol, "seq": count, **trade})
        return [type(one).__name__ for one in events]

    for symbol, count in [("PF_A", 7), ("PF_B", 90), ("PF_A", 8), ("PF_A", 8), ("PF_B", 1), ("PF_B", 2)]:
        assert event_names(symbol, count) == ["Trades"]
    assert event_names("PF_A", 10) == ["BadMessage", "Trades"]
    assert event_names("PF_A", 11) == ["Trades"]
