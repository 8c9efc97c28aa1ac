"""Downloads of exchanges whose feeds number the trades themselves: imports, fills and the rows of older releases."""

import json
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.files.options import ReadOptions
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, subtract
from relay.model.tickers import parse_ticker
from relay.protocol.v1.market_pb2 import Market, PastRows
from relay.tables.port import FeedRange
from relay.tables.reader import LocalTableReader
from relay.tables.store.batches import FetchBatch
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.rules.fetch import fill_fetched
from relay_client.cli.data import command as data
from spark_jobs.imports.fill.job import fill_from_files
from spark_jobs.imports.job import ImportRequest, import_files
from tests.integration.spark_jobs.imports.test_fill import Installation
from tests.integration.spark_jobs.imports.test_import import EVERYTHING

START_MS = 1_736_380_800_000
TRADES = [(START_MS + 500 * n + 250, 147 * 10**16 + n * 4_096, f"0.{n + 101}") for n in range(24)]
"""Two in each second, with their time, id and amount."""
AMOUNTS = [Decimal(amount) for _, _, amount in TRADES]
INSIDE = Range(TRADES[1][0] * 10**6, TRADES[-2][0] * 10**6)


class OneMarket:
    """One ticker in tables that the tests share."""

    def __init__(self, site, ticker):
        self.site = site
        self.ticker = ticker
        self._files = 0

    def request(self, *contents, volume_unit="", **options):
        paths = []
        for content in contents:
            self._files += 1
            paths.append(self.site.data / f"{self._files}.csv")
            paths[-1].write_text(content)
        return ImportRequest(paths, parse_ticker(self.ticker), ReadOptions(volume_unit=volume_unit), **options)

    def load(self, *contents, **options):
        return import_files(self.request(*contents, **options), self.site.settings).reports[0]

    def fill(self, content):
        return fill_from_files(self.request(content, complete=True), self.site.settings).reports[0]

    def record(self, trades):
        """Store trades through the parser of Bitget's feed."""
        lines = [f"wss://ws.bitget.com/v2/ws/public <-> {trades[0][0] // 1_000}"]
        for time_ms, trade_id, amount in trades:
            row = {"ts": str(time_ms), "price": "5", "size": amount, "side": "buy", "tradeId": str(trade_id)}
            channel = {"instType": "SPOT", "channel": "trade", "instId": self.ticker.partition("/")[0] + "USDT"}
            message = json.dumps({"action": "update", "arg": channel, "data": [row], "ts": 1}, separators=(",", ":"))
            lines.append(f"{time_ms / 1_000:.3f}: {message}")
        path = self.site.data / "capture"
        path.write_text("\n".join(lines))
        import_files(ImportRequest([path], None), self.site.settings)

    def store_as_an_older_release(self, trades):
        """Store trades with the file's id as their number."""
        absent = dict.fromkeys(("log_partition", "log_offset"), -1) | {"received_ns": 0, "backfill": False}
        shared = absent | {"ticker": self.ticker, "price": Decimal(5), "taker_buy": True, "imported_from": "old.csv"}
        rows = [
            shared | {"trade_number": number, "time": at * 1_000, "time_ns": at * 10**6, "amount": Decimal(amount)}
            for at, number, amount in trades
        ]
        writer = BulkWriter(self.site.settings)
        view = writer.view(TICK.storage.table, self.ticker)
        writer.commit(view, view.write(pa.Table.from_pylist(rows, TICK.storage.columns)))

    def column(self, name):
        return self.site.reader.read_ticks(self.ticker, within=EVERYTHING)[name].to_pylist()

    def missing(self, within=INSIDE):
        return subtract(within, self.site.reader.proved_of([FeedRange(self.ticker, TICK.name, within)])[0])


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    return Installation(tmp_path_factory.mktemp("downloads"))


def download(trades):
    return "trade_id,timestamp,price,size,side\n" + "".join(f"{one},{at},5,{size},buy\n" for at, one, size in trades)


def in_seconds(trades):
    return [(time_ms // 1_000 * 1_000, *rest) for time_ms, *rest in trades]


@pytest.mark.parametrize("has_ids", [True, False])
def test_a_file_with_whole_seconds_fills_a_hole_with_its_trades_and_no_other(site, has_ids):
    market = OneMarket(site, "ID/USDT.BITGET" if has_ids else "BARE/USDT.BITGET")
    market.record(TRADES[:7])
    market.record(TRADES[15:])
    content = download((at, one if has_ids else "", size) for at, one, size in in_seconds(TRADES))
    report = market.fill(content)
    assert (report.added, report.disagreements) == (8, 0)
    assert (sorted(market.column("amount")), market.missing()) == (AMOUNTS, [])
    assert market.fill(content).added == 0


def test_a_fill_brings_back_no_trade_of_a_second_that_was_partly_deleted(site):
    market = OneMarket(site, "GONE/USDT.BITGET")
    market.record(TRADES[:6])
    market.record(TRADES[9:])
    deleted = "--start", "2025-01-09T00:00:04.5Z", "--end", "2025-01-09T00:00:09Z"
    site.run(data, "delete", market.ticker, *deleted, "--yes")
    market.fill(download(in_seconds(TRADES)))
    assert sorted(market.column("amount")) == AMOUNTS[:8] + AMOUNTS[18:]
    assert market.missing() == [Range((START_MS + 4_000) * 10**6, (START_MS + 9_000) * 10**6)]


@pytest.mark.parametrize("exchange", ["KUCOIN", "BITFINEX"])
def test_complete_covers_the_time_of_files_that_are_cut_inside_a_second_and_repeats_count_once(site, exchange):
    market = OneMarket(site, f"PARTS/USDT.{exchange}")
    trades = in_seconds(TRADES)
    report = market.load(download(trades[11:]), download(trades[:11] + trades[:1]), complete=True)
    assert report.skipped == {"duplicate rows": 1}
    assert (market.column("amount"), market.missing(Range(INSIDE.start_ns, trades[-1][0] * 10**6))) == (AMOUNTS, [])
    assert market.column("exchange_trade_id") == [str(one) for _, one, _ in TRADES]


def test_differing_trades_that_share_an_id_are_both_imported_and_filled(site):
    market = OneMarket(site, "TWIN/USDT.BITGET")
    trades = [(at, TRADES[6][1] if n in (7, 9) else one, size) for n, (at, one, size) in enumerate(TRADES)]
    market.load(download(trades[:7]), download(trades[15:]), complete=True)
    assert market.fill(download(trades)).added == 8
    assert market.load(download(trades)).counts == {"already stored": 24}
    assert (market.column("amount"), market.missing()) == (AMOUNTS, [])


def test_the_counted_ids_of_gates_downloads_prove_the_time_also_between_two_imports(site):
    market = OneMarket(site, "COUNT/USDT.GATE")
    trades = [(at, 7_000 + n, size) for n, (at, _, size) in enumerate(TRADES)]
    market.load(download(trades[:9]))
    market.load(download(trades[9:15] + trades[16:]))
    assert market.missing() == [Range(trades[14][0] * 10**6, trades[16][0] * 10**6 + 1)]
    assert market.column("exchange_trade_id")[:2] == ["7000", "7001"]


def test_a_download_whose_ids_are_of_another_kind_than_the_stored_ones_fills_a_hole_by_time_and_values(site):
    market = OneMarket(site, "KIND/USDT.GATE")
    market.load(download(TRADES[:7]), download(TRADES[15:]), complete=True)
    report = market.fill(download((at, 7_000 + n, size) for n, (at, _, size) in enumerate(TRADES)))
    assert (report.added, report.disagreements) == (8, 0)
    assert (market.column("amount"), market.missing()) == (AMOUNTS, [])


@pytest.mark.parametrize(("exchange", "first"), [("BITSTAMP", 7_000), ("KUCOIN", 8 * 10**15), ("BITGET", TRADES[0][1])])
def test_trades_whose_id_an_older_release_has_stored_as_their_number_are_not_doubled(site, exchange, first):
    market = OneMarket(site, f"OLD/USDT.{exchange}")
    trades = [(at, first + n * 4_096, size) for n, (at, _, size) in enumerate(TRADES)]
    market.store_as_an_older_release(in_seconds(trades[:8]))
    assert market.load(download(trades[:12])).counts == {"already stored": 8, "added": 4}
    assert market.fill(download(trades)).added == 12
    assert sorted(market.column("amount")) == AMOUNTS
    market.load(download(trades), replace=True, complete=True)
    assert (market.column("exchange_trade_id"), market.missing()) == ([str(one) for _, one, _ in trades], [])


@pytest.mark.parametrize("order", ["FORTH", "BACK", "BOTH"])
def test_two_trades_under_the_consecutive_id_at_which_two_files_meet_are_both_kept(site, order):
    market = OneMarket(site, f"{order}/USDT.BINANCE")
    trades = [(at, 500 + n - (n >= 12), size) for n, (at, _, size) in enumerate(TRADES)]
    days = [download(trades[:12]), download(trades[12:])]
    for contents in {"FORTH": [days[:1], days[1:]], "BACK": [days[1:], days[:1]], "BOTH": [days]}[order]:
        market.load(*contents)
    assert market.load(*days).counts == {"already stored": 24}
    assert (sorted(market.column("amount")), market.missing()) == (AMOUNTS, [])
    assert sorted(market.column("trade_number")) == [-511, *range(500, 523)]
    assert set(market.column("exchange_trade_id")) == {None, "511"}


def test_a_fetch_does_not_double_a_trade_whose_id_an_older_release_has_stored_as_its_number(site):
    market = OneMarket(site, "FETCH/USDT.BITGET")
    market.store_as_an_older_release(in_seconds(TRADES[:7]))
    feed = OneMarket(site, "FEED/USDT.BITGET")
    feed.record(TRADES)
    rows = site.reader.snapshot(TICK).read(feed.ticker, EVERYTHING)
    rows = rows.set_column(0, rows.schema.field(0), pa.repeat(market.ticker, len(rows)))
    claimed = {"start": START_MS * 10**6, "end": (START_MS + 12_000) * 10**6}
    record = PastRows(ticker=market.ticker, kind=TICK.name, source="api", fetched_at=1, spans=[claimed])
    batch = FetchBatch(site.writer.version(TICK.storage.table), rows, [record])
    assert sorted(fill_fetched(batch).rows["amount"].to_pylist()) == AMOUNTS[7:]


@pytest.fixture
def listed(monkeypatch):
    def list_sizes(*sizes):
        states = [Market(contract_size=size, amount_increment="1") for size in sizes]
        monkeypatch.setattr(LocalTableReader, "market_changes", lambda *_: states)

    return list_sizes


def contracts(*amounts):
    return download((START_MS + 250 * n, n * 4_096, amount) for n, amount in enumerate(amounts))


def test_the_market_list_gives_the_size_of_a_contract(site, listed):
    market = OneMarket(site, "ETH/USDT:USDT.KUCOIN")
    listed("0.01")
    market.load(contracts(100, 3))
    assert (market.column("amount"), market.column("quote_amount")) == ([100, 3], [5, Decimal("0.15")])


def test_replace_corrects_trades_that_were_imported_with_a_wrong_size(site):
    market = OneMarket(site, "ADA/USDT:USDT.KUCOIN")
    market.load(contracts(100, 3), volume_unit="0.0001ADA")
    market.load(contracts(100, 3), volume_unit="0.01ADA", replace=True)
    assert market.column("quote_amount") == [5, Decimal("0.15")]


@pytest.mark.parametrize(
    ("sizes", "amounts", "refusal"),
    [
        ((), (100, 3), "and their size, such as --volume-unit"),
        (("0.01", "0.1"), (100, 3), "and their size, such as --volume-unit"),
        (("0.01",), ("0.03", "1.25"), "contracts of 0.01SOL, .* values that fit SOL"),
        (("10",), (10, 30, 70, 120, 990), "contracts of 10SOL, .* values that fit SOL"),
    ],
)
def test_contracts_of_an_unknown_size_and_amounts_in_coins_are_refused(site, listed, sizes, amounts, refusal):
    listed(*sizes)
    with pytest.raises(SettingsError, match=refusal):
        OneMarket(site, "SOL/USDT:USDT.GATE").load(contracts(*amounts))
