"""Gate, Bitget and KuCoin against real messages and market lists, and what is peculiar to each."""

import gzip
import json
from collections import Counter
from decimal import Decimal
from importlib import import_module

import ccxt
import pytest

from ingestors.engine.values import Listing
from ingestors.exchanges.ccxt.contracts import include_contracts
from ingestors.exchanges.declared.fields import COUNTED_TRADE_ID
from ingestors.exchanges.declared.forms import forms_of
from ingestors.exchanges.declared.protocol import DeclaredProtocol
from ingestors.exchanges.kucoin.rest import KucoinContractsAdapter
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.feeds.engine.values import BadMessage, BookChange, Messages, Refused, Subscribed, Trades
from ingestors.fetch.engine.values import BarsWanted
from ingestors.simulation.server import SimulatedExchange
from relay.files.captures import CaptureOptions
from relay.model.kinds.registry import QUOTE
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.venues import has_base_amounts, market_of_venue, tardis_venue_name
from tests.conformance.test_adapters import NOON, open_api
from tests.support.exchanges.ccxt_names import RENAMED_LATER
from tests.support.exchanges.own_lists import answering
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import batches, bench, covered, history_request, rows

MS = 10**6
GATE_SPOT = "wss://api.gateio.ws/ws/v4/"
GATE_CONTRACTS = "wss://fx-ws.gateio.ws/v4/ws/usdt"


def exact(text):
    return json.loads(text, parse_float=Decimal)


def levels(side):
    return [tuple(map(Decimal, level[:2])) for level in side or () if level[0] != "0"]


def best(*sides):
    return [(Decimal(price), Decimal(amount)) if price and Decimal(amount) else None for price, amount in sides]


def trade(trade_id, time_ns, price, amount, is_buy):
    return "tick", str(trade_id), int(time_ns), Decimal(price), Decimal(amount), is_buy


def state(*values):
    """Return mark price, index price, funding rate and open interest."""
    return "derivative", *(Decimal(one) if one else None for one in values)


def values_of(kind, event):
    assert not isinstance(event, BadMessage), event
    if isinstance(event, BookChange):
        yield kind, event.previous, event.sequence, *(levels(exact(one or b"[]")) for one in (event.bids, event.asks))
    for one in event.trades if isinstance(event, Trades) else ():
        price = Decimal(one.price).scaleb(-one.price_decimals)
        amount = Decimal(one.amount).scaleb(-one.amount_decimals)
        yield trade(one.exchange_id, one.time_ns, price, amount, one.taker_buy)
    for one in event.messages if isinstance(event, Messages) else ():
        if kind == "quote":
            quote = QUOTE.value(QUOTE, one)
            yield kind, best((quote.bid_price, quote.bid_amount), (quote.ask_price, quote.ask_amount))
        elif kind == "derivative":
            yield state(one.mark_price, one.index_price, one.funding_rate, one.open_interest)
        else:
            yield kind, one.timestamp, Decimal(one.price), Decimal(one.amount), one.is_long


def flat(rows):
    return [row for one in rows for row in flat(one)] if isinstance(rows, list) else [rows]


def gate(message):
    for row in flat(message["result"]) if message.get("event") == "update" else ():
        match message["channel"].split("."):
            case "spot", "trades":
                time_ns = Decimal(row["create_time_ms"]) * MS
                yield trade(row["id"], time_ns, row["price"], row["amount"], row["side"] == "buy")
            case "futures", "trades":
                size = Decimal(row["size"])
                time_ms = row.get("create_time_ms", row["create_time"] * 1_000)
                yield trade(row["id"], time_ms * MS, row["price"], abs(size), size > 0)
            case _, "book_ticker":
                yield "quote", best((row["b"], row["B"]), (row["a"], row["A"]))
            case _, "obu" | "order_book_update":
                yield "book", row["U"] - 1 if "U" in row else None, row["u"], levels(row["b"]), levels(row["a"])
            case "futures", "tickers":
                yield state(row["mark_price"], row["index_price"], row["funding_rate"], None)


def bitget(message):
    for row in message.get("data", ()):
        match message["arg"].get("topic") or f"old {message['arg']['channel']}":
            case "publicTrade":
                yield trade(row["i"], int(row["T"]) * MS, row["p"], row["v"], row["S"] == "buy")
            case "books":
                yield "book", row["pseq"] or None, row["seq"], levels(row["b"]), levels(row["a"])
            case "books1":
                yield "quote", best(*row["b"], *row["a"])
            case "ticker":
                yield state(row["markPrice"], row["indexPrice"], row["fundingRate"], row["openInterest"])
            case "liquidation":
                price = Decimal(row["price"])
                size = round(Decimal(row["amount"]) / price, 4)
                yield "liquidation", int(row["ts"]) * MS, price, size, row["side"] == "buy"
            case "old trade":
                yield trade("", int(row[0]) * MS, row[1], row[2], row[3] == "buy")
            case "old ticker" if "markPrice" in row:
                yield state(row["markPrice"], row["indexPrice"], row["capitalRate"], row["holding"])


def kucoin(message):
    row = message.get("data")
    match message.get("subject"):
        case "trade.l3match" | "match":
            yield trade(row["tradeId"], row.get("time") or row["ts"], row["price"], row["size"], row["side"] == "buy")
        case "trade.ticker":
            yield "quote", best((row["bestBid"], row["bestBidSize"]), (row["bestAsk"], row["bestAskSize"]))
        case "tickerV2":
            yield "quote", best((row["bestBidPrice"], row["bestBidSize"]), (row["bestAskPrice"], row["bestAskSize"]))
        case "trade.l2update":
            sides = (levels(row["changes"][side]) for side in ("bids", "asks"))
            yield "book", row["sequenceStart"] - 1, row["sequenceEnd"], *sides
        case "level2":
            price, side, size = row["change"].split(",")
            sides = (levels([(price, size)]) if side == one else [] for one in ("buy", "sell"))
            yield "book", row["sequence"] - 1, row["sequence"], *sides
        case "mark.index.price":
            yield state(row["markPrice"], row["indexPrice"], None, None)
        case "funding.rate" if row["granularity"] == 60_000:
            yield state(None, None, row["fundingRate"], None)


def connection(reader, url):
    return import_module(f"ingestors.exchanges.{reader.__name__}.capture").CONNECTION(url, CaptureOptions(), {})


def check_message(capture, reader, text):
    """Compare the adapter with a plain reader, and return the kinds of the rows."""
    found = [row for kind, event in capture.on_message(text.encode(), NOON) for row in values_of(kind, event)]
    assert sorted(found) == sorted(reader(exact(text))), text
    return [row[0] for row in found]


def lines_of(recorded_data, name):
    path = recorded_data / "width" / name
    if not path.is_file():
        pytest.skip(f"no recording at {path}")
    return (gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()).decode().splitlines()


@pytest.mark.parametrize(
    ("source", "reader", "url", "kinds"),
    [
        ("gate-io", gate, GATE_SPOT, "tick quote book"),
        ("gate-io-futures", gate, GATE_CONTRACTS, "tick quote derivative"),
        ("bitget v3", bitget, "", "tick quote book"),
        ("bitget-futures v3", bitget, "", "tick quote book derivative liquidation"),
        ("kucoin", kucoin, "", "tick quote book"),
        ("kucoin-futures", kucoin, "", "tick quote book derivative"),
    ],
)
def test_real_single_messages_give_their_values(recorded_data, source, reader, url, kinds):
    sent = map(json.loads, lines_of(recorded_data, "single-messages.jsonl"))
    texts = [one["message"] for one in sent if one["exchange"] == source]
    found = {kind for text in texts for kind in check_message(connection(reader, url), reader, text)}
    assert found == set(kinds.split())


@pytest.mark.parametrize(
    ("name", "reader", "kinds"),
    [
        ("gate-spot-2021.gz", gate, "tick"),
        ("gate-usdt-2023.gz", gate, "quote"),
        ("bitget-spot-2022.gz", bitget, "tick"),
        ("bitget-usdt-2022.gz", bitget, "tick derivative"),
        ("kucoin-spot-2021.gz", kucoin, "tick quote"),
    ],
)
def test_recordings_give_every_row_of_the_kinds_other_than_books(recorded_data, name, reader, kinds):
    lines = lines_of(recorded_data, name)
    capture = connection(reader, lines[0].split()[0])
    texts = [line.partition(": ")[2] for line in lines if line[0].isdigit()]
    others = [text for text in texts if '"asks"' not in text and '"U"' not in text]
    assert {kind for text in others for kind in check_message(capture, reader, text)} == set(kinds.split())


def market_list(recorded_data, name):
    return json.loads(lines_of(recorded_data, name)[1].partition(": ")[2])


@pytest.mark.ci
@in_loop
async def test_gates_real_lists_give_the_tickers_steps_and_contract_sizes_that_ccxt_reads(recorded_data):
    answers = {
        "/api/v4/spot/currency_pairs": market_list(recorded_data, "gate-spot-2021.gz"),
        "/api/v4/futures/usdt/contracts": market_list(recorded_data, "gate-usdt-2023.gz"),
    }
    async with answering("GATE", lambda path, _: answers.get(path, [])) as exchange:
        client = exchange.adapter.client
        for name in RENAMED_LATER["GATE"]:
            client.commonCurrencies.pop(name, None)
        theirs = [*await client.fetch_spot_markets(), *await client.fetch_swap_markets()]
        check_markets(await exchange.markets.all(), theirs)
    assert Counter(one["type"] for one in theirs)["swap"] > 100
    capture = connection(gate, GATE_CONTRACTS)
    for path, answer in answers.items():
        capture.on_answer(path, json.dumps(answer).encode(), NOON)
    sizes = {f"{one['symbol']}.GATE": Decimal(one["contractSize"]) for one in theirs if one["swap"]}
    assert {ticker: unit.size for ticker, unit in capture.units.items()} == sizes


@pytest.mark.ci
@in_loop
async def test_kucoins_real_list_gives_the_tickers_and_steps_that_ccxt_reads(recorded_data):
    sent = market_list(recorded_data, "kucoin-spot-2021.gz")
    async with answering("KUCOIN", lambda path, _: sent if path.endswith("/symbols") else {}) as exchange:
        theirs = await exchange.adapter.client.fetch_markets()
        check_markets(await exchange.markets.all(), theirs)


def check_markets(listings, theirs):
    found = {
        (ticker.rpartition(".")[0], one.listed_as, one.price_increment, one.amount_increment, one.unit.size)
        for ticker, one in listings.items()
    }
    assert len(found) > 100
    assert found == {
        (
            one["symbol"],
            one["id"],
            Decimal(one["precision"]["price"]),
            Decimal(one["precision"]["amount"]),
            Decimal(one["contractSize"] or 1),
        )
        for one in theirs
    }


def live_events(ticker, symbol, kind, *messages):
    segment = definition_of(parse_ticker(ticker).exchange).declarations[segment_of(ticker)]
    protocol = DeclaredProtocol(forms_of(next(one for one in segment.feeds if one.kind == kind), segment))
    protocol.subscribe([Listing(parse_ticker(ticker), symbol, socket_symbol=symbol)])
    return [event for one in messages for event in protocol.on_message(json.dumps(one).encode(), NOON)]


def gate_events(kind, channel, **message):
    return live_events("A/USDT:USDT.GATE", "A_USDT", kind, {"channel": f"futures.{channel}", **message})


def test_gates_open_interest_is_halved():
    row = {"contract": "A_USDT", "mark_price": "5", "index_price": "6", "funding_rate": "0.001", "total_size": "41"}
    row |= {"t": NOON // MS, "funding_interval": 3_600, "funding_next_apply": NOON // 10**9}
    [found] = gate_events("derivative", "tickers", result=[row])[-1].messages
    assert (found.open_interest, found.funding_interval_seconds, found.funding_time) == ("20.5", 3_600, NOON)


@pytest.mark.parametrize("time", [{"time": NOON // MS}, {"time_ms": NOON // MS}, {"time": NOON // 10**9}])
def test_a_negative_size_at_gate_is_the_liquidation_of_a_long_position(time):
    row = {"contract": "A_USDT", "price": 5.1, "size": "-2.5", **time}
    [found] = gate_events("liquidation", "public_liquidates", result=[row])[-1].messages
    assert (found.timestamp, found.price, found.amount, found.is_long) == (NOON, "5.1", "2.5", True)


def test_an_update_of_gate_may_lack_levels_but_not_its_first_number():
    update = {"t": NOON // MS, "s": "ob.A_USDT.400", "u": 9}
    [change] = gate_events("book", "obu", result=update | {"U": 8})
    assert (change.previous, change.is_snapshot) == (7, False)
    assert [type(one) for one in gate_events("book", "obu", result=update)] == [BadMessage]


@pytest.mark.parametrize(
    ("text", "event"), [("Alert sub ob.A_USDT.400", Subscribed), ("unknown currency pair A_USDT", Refused)]
)
def test_gates_errors_name_their_market(text, event):
    reply = {"id": 1, "event": "subscribe", "error": {"code": 2, "message": text}, "result": {"status": "fail"}}
    assert [type(one) for one in gate_events("book", "obu", **reply)] == [event]


@pytest.mark.ci
@in_loop
async def test_gate_is_asked_for_decimal_sizes_by_ccxt_and_by_the_adapter_at_base_url():
    headers = []

    def answer(request):
        headers.append(request.headers.get("X-Gate-Size-Decimal"))
        return {"server_time": NOON // MS}

    async with stand_in(answer) as server:
        exchange = bench(
            "GATE", simulation_url="http://127.0.0.1:1", exchange={"gate": {"base_url": server.url}}
        ).exchange
        await exchange.adapter.server_time_ns()
        await exchange.host.get("/api/v4/spot/time", {})
        await exchange.close()
    assert headers == ["1", "1"]


def test_an_update_after_bitget_has_restarted_its_numbers_is_not_taken_for_an_overlap():
    row = {"a": [], "b": [], "seq": 9, "pseq": 0, "ts": str(NOON // MS)}
    topic = {"instType": "spot", "topic": "books", "symbol": "AUSDT"}
    update = {"action": "update", "arg": topic, "data": [row], "ts": NOON // MS}
    [event] = live_events("A/USDT.BITGET", "AUSDT", "book", update)
    assert "restarted" in event.text


@pytest.mark.parametrize(("stated", "depth"), [({"maxdepth": "500"}, 500), ({}, 1_000)])
def test_bitgets_book_is_known_only_to_the_depth_of_its_snapshot(stated, depth):
    row = {"a": [], "b": [], "seq": 9, "pseq": 0, "ts": str(NOON // MS), **stated}
    topic = {"instType": "spot", "topic": "books", "symbol": "AUSDT"}
    [change] = live_events(
        "A/USDT.BITGET", "AUSDT", "book", {"action": "snapshot", "arg": topic, "data": [row], "ts": NOON // MS}
    )
    assert (change.is_snapshot, change.depth) == (True, depth)


@pytest.mark.parametrize(("kind", "sizes"), [("book", [10, 10, 5]), ("tick", [25])])
def test_bitget_is_asked_for_ten_books_at_a_time(kind, sizes):
    segment = definition_of("BITGET").declaration
    protocol = DeclaredProtocol(forms_of(next(one for one in segment.feeds if one.kind == kind), segment))
    listings = [Listing(parse_ticker(f"A{at}/USDT.BITGET"), f"A{at}", socket_symbol=f"A{at}") for at in range(25)]
    assert [len(json.loads(request)["args"]) for request in protocol.subscribe(listings)] == sizes


@pytest.mark.ci
@in_loop
async def test_the_candles_of_bitgets_stock_tokens_come_from_api_v3():
    paths = []

    def answer(path, query):
        paths.append(path)
        rows = [
            {"symbol": f"{base}USDT", "baseCoin": base, "quoteCoin": "USDT", "status": "online", "isReality": is_stock}
            for base, is_stock in (("A", "no"), ("RB", "yes"))
        ]
        return {"code": "00000", "data": rows if path.endswith("instruments") and query["category"] == "SPOT" else []}

    async with answering("BITGET", answer) as exchange:
        for listing in (await exchange.markets.all()).values():
            await exchange.adapter.fetch_bars_page(listing, BarsWanted(86_400, Range(NOON, NOON + DAY_NS), 1))
    assert [path.split("/")[2] for path in paths if path.endswith("candles")] == ["v2", "v3"]


def test_a_spot_trade_that_gates_counter_skips_is_a_gap_and_no_change_of_the_channel():
    trade = {"create_time_ms": f"{NOON // MS}.0", "side": "buy", "currency_pair": "A_USDT", "amount": "1", "price": "2"}
    results = (trade | {"id": 900 + 37 * count, "id_market": count} for count in (7, 8, 14))
    sent = ({"channel": "spot.trades", "event": "update", "result": result} for result in results)
    events = live_events("A/USDT.GATE", "A_USDT", "tick", *sent)
    assert [type(one) for one in events] == [Trades, Trades, BadMessage, Trades]
    assert events[2].is_skipped


def test_the_ids_of_gates_contract_trades_show_a_skipped_one():
    trade = {"create_time_ms": NOON // MS, "contract": "A_USDT", "size": 1, "price": "2"}
    sent = ({"channel": "futures.trades", "event": "update", "result": [trade | {"id": one}]} for one in (7, 8, 14))
    events = live_events("A/USDT:USDT.GATE", "A_USDT", "tick", *sent)
    assert [type(one) for one in events] == [Trades, Trades, BadMessage, Trades]
    assert events[3].trades[0].exchange_id == "14"


def test_kucoins_updates_are_not_cut_to_the_depth_which_it_exceeds_at_times():
    row = {"s": "A-USDT", "O": 4, "C": 6, "M": NOON, "a": [], "b": [["1", "2"]]}
    sent = [{"T": "obu.SPOT", "dp": "increment@10ms", "t": one, "d": row} for one in ("snapshot", "delta")]
    changes = live_events("A/USDT.KUCOIN", "A-USDT", "book", *sent)
    assert [(one.previous, one.sequence, one.depth) for one in changes] == [(None, 6, 500), (3, 6, 0)]


@pytest.mark.parametrize(("name", "is_base"), [("GATE", False), ("BITGET", True), ("KUCOIN", False)])
def test_files_of_contracts_are_in_coins_only_at_bitget(name, is_base):
    ticker = parse_ticker(f"BTC/USDT:USDT.{name}")
    assert has_base_amounts(ticker) == is_base
    assert market_of_venue(tardis_venue_name(ticker), "") == (name, True)


@pytest.mark.ci
@pytest.mark.parametrize(("api", "kept_days"), [("gate", 179), ("bitget", 90), ("kucoin", 33)])
@in_loop
async def test_contracts_have_statistics_in_coins_and_bars_and_funding_beyond_one_page(api, kept_days):
    ticker = f"BTC/USDT:USDT.{api.upper()}"
    midnight = NOON - DAY_NS // 2
    span = Range(midnight - 250 * DAY_NS, midnight - DAY_NS)
    async with SimulatedExchange(clock=lambda: NOON, limits=GENEROUS) as server:
        used, _, _ = open_api(api, server.url)
        exchange = used.exchange.of(ticker)
        listings = await exchange.markets.all()
        calls = exchange.adapter.statistics_calls(listings, now_ns=lambda: NOON)
        days = {str(row.ticker): row for call in calls for row in (await call()).rows}
        funding = await exchange.sources["funding"][0].page(listings[ticker], Range(span.start_ns, NOON))
        listed_ns = server.markets(api)["BTC/USDT:USDT"].listing.listed_ns
        first_ns = await exchange.adapter.history_start_ns(listings[ticker], before_ns=10**18, period_seconds=86_400)
        await used.run(history_request(ticker, span, period_seconds=86_400))
        await used.exchange.close()
    assert first_ns == listed_ns // DAY_NS * DAY_NS
    assert days.keys() == listings.keys()
    assert all(day.low <= day.quote_volume / day.volume <= day.high for day in days.values())
    assert len(funding) // 3 == kept_days
    assert (covered(batches(used.log)), len(rows(batches(used.log)))) == ([span], 249)


@pytest.mark.parametrize("volumes", [[30], [30, 7]])
def test_a_candle_of_a_kucoin_contract_keeps_its_quote_volume_if_it_has_one(volumes):
    client = ccxt.kucoin()
    include_contracts(client, KucoinContractsAdapter.contracts)
    candle = [1_700_000_040_000, 2, 4, 1, 3, *volumes]
    assert client.parse_ohlcv(candle, {"contract": True}) == candle


@pytest.mark.parametrize("trade_id", [-1, 2**63, str(2**63)])
def test_a_counted_trade_id_must_fit_a_sequence_number(trade_id):
    assert COUNTED_TRADE_ID.read(2**63 - 1) == (str(2**63 - 1), 2**63 - 1, 2**63 - 2)
    with pytest.raises(ValueError, match="expected a trade id from 0 to 2"):
        COUNTED_TRADE_ID.read(trade_id)
