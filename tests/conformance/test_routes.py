"""The same data give rows with equal values, and prove the same time, by whichever route they arrive.

The routes are a feed, its raw messages, a capture of the same traffic, a fetch from the API, a fetch from the archive,
an import of the archive's files, and an import of a table of trades. A new adapter or kind is tested by registering.
"""

import asyncio

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.simulation import archive_files
from ingestors.simulation.stand_in import stand_ins
from relay.files.options import ReadOptions
from relay.model.books.withdrawals import is_update
from relay.model.exchanges import EXCHANGES, facts_of
from relay.model.kinds.form import own_columns
from relay.model.kinds.registry import KINDS
from relay.model.kinds.tick.matching import is_local
from relay.model.ranges import Range, intersect
from relay.model.scaled import from_scaled, plain_text
from relay.model.tickers import parse_ticker
from relay.model.venues import has_local_numbers, sends_no_time, usual_unit
from relay.tables.rows.merge import BAR_NUMBERS
from relay.tables.store.bulk import BulkWriter
from spark_jobs.imports.job import ImportRequest, run_import
from spark_jobs.run import STREAMING_JOBS
from tests.conformance.test_adapters import OTHER_APIS
from tests.integration.spark_jobs.fetch.test_past_trades import DAYS, NEW_YEAR, TICKER, TRADES, inside
from tests.support.exchanges.archives import DAY, MIDNIGHT, ArchiveLake, S
from tests.support.exchanges.binance_files import API, ARCHIVE, BinanceWithFiles
from tests.support.feeds.books import levels_of, stored_books
from tests.support.feeds.ingestors import bench, history_request
from tests.support.feeds.routes import RECORDED, ROUTES, Routes
from tests.support.stored.stream_jobs import DrivenJob

COMPARED = Range(RECORDED.start_ns + 3 * S, RECORDED.end_ns - 2 * S)
SINCE_MIDNIGHT = Range(MIDNIGHT + 1, MIDNIGHT + DAY)
OF_TRAFFIC = ("feed", "raw", "capture")
OF_THE_ROUTE = {"trade_number", "backfill"}
"""Trade numbers are compared where they are the exchange's."""
FETCHED_BY = {
    ("BINANCE", False, "tick"): ("api",),
    ("BINANCE", True, "tick"): ("api", "archive", "file"),
    ("COINBASE", False, "tick"): ("api",),
    ("KRAKEN", False, "tick"): ("api",),
    ("BINANCEUS", False, "tick"): ("api",),
    ("KRAKENFUTURES", True, "tick"): ("api",),
    **{(name, one, "tick"): ("api",) for name in ("GATE", "BITGET") for one in (False, True)},
    ("DERIBIT", True, "tick"): ("archive",),
    **{("OKX", is_contract, "tick"): ("api", "archive", "file") for is_contract in (False, True)},
    **{("BYBIT", is_contract, "tick"): ("archive", "file") for is_contract in (False, True)},
    **{(name, one, "book"): ("archive", "file") for name in ("BYBIT", "OKX") for one in (False, True)},
}
"""By exchange, whether the market is a contract, and kind. Binance's spot files have a test of their own."""
WITHOUT_ARCHIVE = {"binance-coinm"}
BYBITS_FILES = {"sequence", "is_block"}
ABSENT = {
    ("coinbase", "tick", "api"): {"sequence"},
    **{(name, "tick", "api"): {"sequence", "is_block"} for name in ("gate", "krakenfutures")},
    **{("bybit", "tick", route): BYBITS_FILES for route in ("archive", "file")},
    **{("okx", "book", route): {"sequence"} for route in ("archive", "file")},
    # A feed polls these, and a capture's answers are not read for them.
    ("binance-usdm", "derivative", "capture"): {"open_interest", "funding_interval_seconds"},
    ("binance-coinm", "derivative", "capture"): {"open_interest", "funding_interval_seconds"},
}
"""The columns that a route lacks. They are null, never wrong."""


def markets():
    """Return a market of each segment of each stand-in."""
    cases = []
    for api, (exchange, stand_in) in stand_ins().items():
        tickers = [f"{symbol}.{exchange}" for symbol in stand_in.symbols]
        # The APIs of one exchange share their tickers, and so would share their rows.
        tickers = tickers[1:] if api in OTHER_APIS else tickers
        own = {segment_of(one): one for one in reversed(tickers) if definition(one).live}.values()
        cases += [(api, one) for one in sorted(own, key=lambda one: -len(definition(one).live))]
    return cases


def definition(ticker):
    return definition_of(parse_ticker(ticker).exchange).of_segment(segment_of(ticker))


@pytest.fixture(scope="module")
def routes(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(archive_files, "_DETAILED_NS", RECORDED.end_ns - MIDNIGHT)
        patch.setattr(archive_files, "_SUMMED_NS", DAY)
        yield Routes(tmp_path_factory.mktemp("routes"))


def values(routes, route, ticker, kind, within):
    """Return by column the values of the rows. Of a book, these are the updates: sources repeat it at other times."""
    rows = routes.rows(route, ticker, kind, within)
    if kind == "book" and len(rows):
        is_checkpoint = pc.equal(rows["kind"], "CHECKPOINT").to_numpy()
        rows = rows.filter(is_update(rows) & ~is_checkpoint & (rows["time_ns"].to_numpy() > within.start_ns))
    names = ["time_ns", *(column.name for column in own_columns(KINDS[kind]))]
    found = rows.select(names).to_pydict()
    if kind == "book":
        # A capture has no market list, and so may choose another scale for the same numbers.
        for what in ("price", "amount"):
            scales = found.pop(f"{what}_decimals")
            for name in (f"bid_{what}s", f"ask_{what}s"):
                pairs = zip(found[name], scales, strict=True)
                found[name] = [[from_scaled(one, decimals) for one in levels] for levels, decimals in pairs]
    return found


def books(routes, route, ticker):
    read = routes.lakes[route].book_reader(ticker)
    found = stored_books(read, range(COMPARED.start_ns, COMPARED.end_ns, S), 20)
    return [levels_of(book) for book in found]


def proved(routes, route, ticker, kind, within):
    return intersect(within, routes.lakes[route].proved_of(ticker, kind, within))


def test_raw_messages_tell_the_minute_of_an_altered_row_of_each_kind(tmp_path, routes):
    own = Routes(tmp_path)
    ticker = "BTC/USDT.KRAKEN"
    changes = {"tick": "amount", "quote": "bid_amount", "book": "amount_decimals"}
    own.bring("kraken", ticker, live=list(changes), past=["tick"], within=COMPARED)
    writer = BulkWriter(own.lakes["feed"].settings.tables())
    middle = Range(RECORDED.start_ns + 5 * S + S // 2, RECORDED.start_ns + 6 * S)
    for kind, column in changes.items():
        rows = [row | {column: row[column] + 1} for row in own.rows("feed", ticker, kind, middle).to_pylist()]
        view = writer.view(KINDS[kind].storage.table, ticker)
        writer.commit(view, view.write(pa.Table.from_pylist(rows, KINDS[kind].storage.columns)), replaced=[middle])
    heard = own.raw_testimonies("kraken", ticker, "tick", RECORDED)
    assert {kind: [one.start_ns for one in said.differing] for kind, said in heard.items()} == {
        kind: [MIDNIGHT] for kind in changes
    }


@pytest.mark.parametrize(("api", "ticker"), markets())
def test_every_route_gives_the_rows_of_the_feed_and_proves_its_time(routes, api, ticker):
    market = parse_ticker(ticker)
    kinds = list(definition(ticker).live)
    settings = {market.exchange.lower(): OTHER_APIS.get(api, {})}
    routes.bring(api, ticker, live=kinds, past=["tick", "book"], within=COMPARED, exchange=settings)
    heard = routes.raw_testimonies(api, ticker, "tick", COMPARED)
    assert [(name, bool(said.checked), said.differences) for name, said in heard.items()] == [
        (name, True, ()) for name in heard
    ]
    assert heard.keys() >= {"tick", "quote", "book"}
    for kind in kinds:
        fetched_by = FETCHED_BY.get((market.exchange, bool(market.settle), kind), ())
        if api in WITHOUT_ARCHIVE:
            fetched_by = [route for route in fetched_by if route == "api"]
        having_rows = [route for route in ROUTES if len(routes.rows(route, ticker, kind, COMPARED))]
        assert having_rows == [*OF_TRAFFIC, *fetched_by], kind
        live = values(routes, "feed", ticker, kind, COMPARED)
        assert len(live["time_ns"]) >= 3
        for route in having_rows:
            check_values(api, market, kind, route, live, values(routes, route, ticker, kind, COMPARED))
            assert kind != "book" or books(routes, route, ticker) == books(routes, "feed", ticker), route

        [recorded] = proved(routes, "feed", ticker, kind, SINCE_MIDNIGHT)
        for route in OF_TRAFFIC:
            assert proved(routes, route, ticker, kind, SINCE_MIDNIGHT) == [recorded], (kind, route)
        for route in fetched_by:
            # Without ids, a file on disk may be an excerpt, whereas the archive has served all of it.
            needs_complete = (market.exchange, kind, route) == ("BYBIT", "tick", "file")
            assert proved(routes, route, ticker, kind, COMPARED) == ([] if needs_complete else [COMPARED]), (
                kind,
                route,
            )
    check_facts(routes, ticker, kinds)
    check_download(routes, api, ticker)


def test_the_markets_of_these_tests_include_every_registered_exchange_and_each_of_its_segments():
    tested = {(parse_ticker(ticker).exchange, segment_of(ticker)) for _, ticker in markets()}
    assert {exchange for exchange, _ in tested} == set(EXCHANGES)
    declared = {(exchange, name) for exchange in EXCHANGES for name in definition_of(exchange).declarations}
    assert declared <= tested


def check_facts(routes, ticker, kinds):
    """What imports assume of a market is what its adapter does."""
    market = parse_ticker(ticker)
    trades = routes.rows("feed", ticker, "tick", COMPARED)
    assert is_local(trades["trade_number"].to_numpy()).all() == has_local_numbers(ticker)
    for kind in {"quote", "derivative"}.intersection(kinds):
        rows = routes.rows("feed", ticker, kind, COMPARED)
        assert rows["time_ns"].equals(rows["received_ns"]) or not sends_no_time(market, kind), kind
    if "derivative" in kinds and not market.settle.count("-"):
        intervals = routes.rows("feed", ticker, "derivative", COMPARED)["funding_interval_seconds"]
        assert (intervals.null_count < len(intervals)) == facts_of(ticker).states_funding_interval


def check_download(routes, api, ticker):
    """A table with the ids, prices and amounts that the exchange has sent gives the rows of its messages."""
    market = parse_ticker(ticker)
    sent = routes.rows("capture", ticker, "tick", COMPARED).to_pylist()
    lines = ["trade_id,timestamp,price,size,side"]
    for row in sent:
        trade_id = (row["exchange_trade_id"] or "") if has_local_numbers(ticker) else row["trade_number"]
        side = "buy" if row["taker_buy"] else "sell"
        lines.append(f"{trade_id},{row['time_ns']},{row['price']:f},{row['amount']:f},{side}")
    path = routes.folder / "download.csv"
    path.write_text("\n".join(lines))
    unit = ""
    if market.settle and usual_unit(market) is None:
        is_inverse = market.settle_asset == market.base
        size = sent[0]["quote_amount"] / sent[0]["amount"] / (1 if is_inverse else sent[0]["price"])
        unit = plain_text(size) + (market.quote if is_inverse else market.base)
    # The side of Coinbase's own files is the maker's, and Deribit's have another id beside the feed's number.
    columns = "side=side" if has_local_numbers(ticker) else "side=side,id=trade_id"
    request = ImportRequest([path], market, ReadOptions(volume_unit=unit, columns=columns), complete=True)
    run_import(request, routes.lakes["download"].settings.tables())
    names = ["time_ns", "price", "amount", "quote_amount", "taker_buy"]
    names.append("exchange_trade_id" if has_local_numbers(ticker) else "trade_number")
    live, found = (routes.rows(route, ticker, "tick", COMPARED).select(names) for route in ("feed", "download"))
    assert found.to_pydict() == live.to_pydict(), api
    whole = Range(sent[0]["time_ns"], sent[-1]["time_ns"] + 1)
    assert proved(routes, "download", ticker, "tick", COMPARED) == [whole]


def check_values(api, market, kind, route, live, found):
    absent = ABSENT.get((api, kind, route), set())
    if absent is BYBITS_FILES and not market.settle:
        absent = {*absent, "exchange_trade_id"}
    ignored = {"backfill"} if kind == "tick" and live["trade_number"][0] < 10**15 else set(OF_THE_ROUTE)
    if (api, kind) == ("bybit", "book") and route not in OF_TRAFFIC:
        # The stand-in's files sum up updates, and so count them anew.
        ignored.add("sequence")
    if (api, route) == ("bitget", "api"):
        live = live | {"time_ns": [time_ns // S * S for time_ns in live["time_ns"]]}
    for name in live.keys() - ignored:
        expected = [None] * len(live[name]) if name in absent else live[name]
        assert found[name] == expected, (kind, route, name)


@pytest.mark.parametrize(
    ("api", "ticker", "kind"),
    [
        ("binance-usdm", "ETH/USDT:USDT.BINANCE", "funding"),
        ("binance-usdm", "ETH/USDT:USDT.BINANCE", "openinterest"),
        ("binance-usdm", "ETH/USDT:USDT.BINANCE", "mark"),
        ("binance-usdm", "ETH/USDT:USDT.BINANCE", "index"),
        ("okx", "ETH/USDT:USDT.OKX", "funding"),
    ],
)
def test_a_kind_without_a_feed_is_the_same_from_the_api_the_archive_and_its_files(routes, api, ticker, kind):
    """The other exchanges have only their API for these kinds."""
    # For less of a month, the API is preferred to its file.
    days = {"funding": 16, "openinterest": 1}.get(kind, 3)
    within = Range(MIDNIGHT - (8 + days) * DAY, MIDNIGHT - 8 * DAY)
    routes.bring(api, ticker, live=[], past=[kind], within=within)
    by_api, by_archive, by_import = (values(routes, route, ticker, kind, within) for route in ROUTES[3:])
    proofs = [proved(routes, route, ticker, kind, within) for route in ROUTES[3:]]
    assert len(by_api["time_ns"]) >= 3
    assert by_api == by_archive
    if api == "okx":
        # Its files state no interval. On disk they may be excerpts, so the time between two rows does not show it.
        assert by_import == by_api | {"interval_seconds": [None] * len(by_api["time_ns"])}
        assert proofs == [[within], [within], []]
    else:
        assert by_import == by_api
        assert proofs == [[within]] * 3


def test_binances_spot_trades_are_the_same_from_the_api_the_archive_and_its_files(routes, tmp_path):
    exchange = BinanceWithFiles(TRADES)
    paths = []

    def keep(date, lines):
        paths.append(tmp_path / f"XRPETH-trades-{date}.csv")
        paths[-1].write_text("\n".join(lines))
        return lines

    exchange.change = keep
    for route in ("api", "archive"):
        routes.lakes[route].fetch(exchange, DAYS, archive=route == "archive")
    run_import(ImportRequest(paths, parse_ticker(TICKER)), routes.lakes["file"].settings.tables())
    true = inside(TRADES, DAYS)
    between = Range(true[0].time_ns, true[-1].time_ns + 1)
    by_api, by_archive, by_import = (values(routes, route, TICKER, "tick", DAYS) for route in ROUTES[3:])
    assert by_api["trade_number"] == [one.number for one in true]
    assert by_api == by_archive
    assert by_import | {"backfill": None} == by_api | {"backfill": None}
    # The API names the ids at the ends of a range, and a file only its own.
    assert [proved(routes, route, TICKER, "tick", DAYS) for route in ROUTES[3:]] == [[DAYS], [DAYS], [between]]


def candle(n, start_ms):
    """Every seventh has no trade, and every fifth no buyer."""
    if n % 7 == 3:
        return [
            start_ms,
            *["0.00000012"] * 4,
            "0.00000000",
            start_ms + 299_999,
            "0.00000000",
            0,
            *["0.00000000"] * 2,
            "0",
        ]
    prices = "0.00000012", f"{1 + n}.10000000", "0.00000001", "0.50000000"
    bought = ("3.00000001", "1.50000000") if n % 5 else ("0.00000000", "0.00000000")
    return [
        start_ms,
        *prices,
        f"{10**12 + n}.00000001",
        start_ms + 299_999,
        f"{5 * 10**11}.25000000",
        n + 1,
        *bought,
        "0",
    ]


def test_binances_bars_are_the_same_from_the_api_the_archive_and_its_files_also_once_delisted(tmp_path):
    """The other exchanges have only their API for bars. ``test_bar_builders.py`` compares those made of trades."""
    month = Range(NEW_YEAR, NEW_YEAR + 31 * DAY)
    starts_ms = range(month.start_ns // 10**6, month.end_ns // 10**6, 300_000)
    candles = {start_ms: candle(n, start_ms) for n, start_ms in enumerate(starts_ms)}
    lakes = {route: ArchiveLake(tmp_path / route) for route in ("api", "archive", "delisted", "file")}
    for route in ("api", "archive", "delisted"):
        lake = lakes[route]
        exchange = BinanceWithFiles([], "OTHER/ETH" if route == "delisted" else "XRP/ETH", candles)
        own = {"binance": {"base_url": API, "archive_url": "" if route == "api" else ARCHIVE}}
        used = bench("BINANCE", transport=exchange.transport(), log=lake.log, exchange=own, spill_path=lake.folder)
        assert asyncio.run(used.run(history_request(TICKER, month, period_seconds=300))).code == ""
        assert bool(exchange.count("/api/v3/klines")) == (route == "api")
        DrivenJob(lambda lake=lake: STREAMING_JOBS["history"](lake.context())).turn()
    path = tmp_path / "XRPETH-5m-2025-01.csv"
    path.write_text("".join(",".join(map(str, row)) + "\n" for row in candles.values()))
    run_import(ImportRequest([path], parse_ticker(TICKER)), lakes["file"].settings.tables())
    bars = {route: lake.tables.read_bars(TICKER, 300, within=month) for route, lake in lakes.items()}
    assert len(bars["api"]) == len(candles)
    for route, lake in lakes.items():
        assert bars[route].select(["start", *BAR_NUMBERS]) == bars["api"].select(["start", *BAR_NUMBERS]), route
        assert lake.tables.coverage(TICKER, 300, within=month) == [month], route
