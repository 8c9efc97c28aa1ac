"""What is unknown in the tables is still unknown after an export in another program's format has been imported."""

import json
from dataclasses import replace
from itertools import count

import pytest

from relay.files.options import ReadOptions
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.times import format_ns
from spark_jobs.imports.job import ImportRequest, run_import
from tests.conformance.test_missing import Case, at, store
from tests.integration.relay_client.export.test_backtests import export
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import ready_world
from tests.support.feeds.books import table_of

_COPIES = count()


def leaving(ticker, known):
    """The bids are known down to 100. From second 10 to 30, only those at 98 and 97 are left."""
    bodies = []
    journal = BookJournal(ticker, store=bodies.append)
    levels = PriceLevels(0, 0)
    prices = range(100, 100 + known)
    levels.apply_json(json.dumps([[price, 1] for price in prices]).encode(), b"[[200, 1]]", 0)
    journal.snapshot(levels, at(0), at(0), 0, (100, 200))
    for second in range(1, 61):
        bids = [[price, int(not 10 <= second < 30)] for price in prices]
        journal.advance(at(second))
        levels.apply_json(json.dumps([*bids, [98, second], [97, 5]]).encode(), b"[]", 0)
        journal.delta(levels, at(second), at(second), second)
    return Case(ticker, BOOK, table_of(bodies), [Range(at(10), at(30))])


THIN = leaving("THIN/USDT.BINANCE", 1)
DEEP = leaving("DEEP/USDT.KUCOIN", 25)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("round-trips")) as running:
        store(running.tables, BOOK, [THIN, DEEP])
        yield running


@pytest.fixture(scope="module")
def client(world):
    with world.client() as opened:
        yield opened


def imported_copy(world, ticker, files):
    """Import files under a new ticker of the same exchange, and return it."""
    market = parse_ticker(ticker)
    copy = replace(market, base=f"COPY{next(_COPIES)}")
    run_import(ImportRequest(files, copy, ReadOptions(symbol=market.base + market.quote)), world.tables)
    return str(copy)


def check_book(client, case, copy, first):
    span = {"start": at(first), "end": at(60), "unit": "ns"}
    assert client.completeness(copy, kind="book", **span).missing_ranges == (Range(at(max(10, first)), at(30)),)
    books = [client.book(ticker, at=at(40), unit="ns") for ticker in (case.ticker, copy)]
    assert books[1].bids_beyond == books[0].bids_beyond == [(98, 40), (97, 5)]


@pytest.mark.parametrize(("case", "first"), [(THIN, 0), (THIN, 15), (DEEP, 0), (DEEP, 15)])
def test_a_tardis_file_keeps_the_time_without_a_best_level(world, client, tmp_path, case, first):
    path = tmp_path / "book.csv"
    done = relay(world, "export", case.topic, "--format=tardis", f"--start={format_ns(at(first))}", f"--output={path}")
    assert done.returncode == 0, done.stderr
    check_book(client, case, imported_copy(world, case.ticker, [path]), first)


@pytest.mark.parametrize("first", [0, 15])
@pytest.mark.parametrize("case", [THIN, DEEP], ids=lambda case: case.ticker)
def test_a_catalog_keeps_the_time_without_a_best_level(world, client, tmp_path, case, first):
    export(client, case.ticker, "nautilus", tmp_path, start=format_ns(at(first)), end=format_ns(at(61)))
    copy = imported_copy(world, case.ticker, list(tmp_path.glob("data/order_book_deltas/*/*")))
    check_book(client, case, copy, first)


@pytest.mark.filterwarnings("ignore:.*quotes is that of receipt")
def test_the_time_of_a_one_sided_quote_is_missing_in_a_catalog_and_after_its_import(world, client, tmp_path):
    ticker = "SIDE/USDT.BINANCE"
    rows = [(0, "9,1,10,1"), (1, "9,2,10,1"), (2, "9,3,10,1"), (2, "9,3,,"), (3, ",,,"), (5, "9,4,10,1")]
    rows += [(7, "9,5,10,1"), (8, "9,6,10,1")]
    lines = [f"{at(second) // 1_000},{numbers}" for second, numbers in rows]
    path = tmp_path / "quotes.csv"
    path.write_text("\n".join(["timestamp,bid_price,bid_amount,ask_price,ask_amount", *lines]))
    run_import(ImportRequest([path], parse_ticker(ticker)), world.tables)

    assert not export(client, ticker, "nautilus", tmp_path / "refused", kinds="quotes", strict=True)
    export(client, ticker, "nautilus", tmp_path / "catalog", kinds="quotes")
    facts = json.loads((tmp_path / "catalog" / "SIDEUSDT.BINANCE.json").read_text())
    assert facts["missing"] == {"quote": [[at(2), at(5)]]}

    copy = imported_copy(world, ticker, list(tmp_path.glob("catalog/data/quote_tick/*/*")))
    assert client.quotes(copy, start=at(2) - 1, end=at(6), unit="ns").missing == (Range(at(2), at(5) + 1),)
