"""The table of ``relay book``."""

from relay.model.books.levels import PriceLevels
from relay_client.cli.book import _render_book
from relay_client.values.book import Book


def test_the_table_of_a_contract_names_the_unit_of_its_amounts():
    levels = PriceLevels(0, 0)
    levels.apply_json(b'[["99", "1"]]', b'[["101", "2"]]', 0)
    contract = Book("BTC/USDT:USDT.OKX", levels, 0, 10**18, 10**18, 1, unit="0.01 BTC")
    spot = Book("BTC/USDT.OKX", levels, 0, 10**18, 10**18, 1)
    assert _render_book(contract).caption == "amounts in units of 0.01 BTC"
    assert _render_book(spot).caption is None


def test_a_printed_book_has_its_best_levels_side_by_side():
    levels = PriceLevels(0, 0)
    levels.apply_json(b'[["99", "1"], ["98", "3"]]', b'[["101", "2"]]', 0)
    caption, head, *rows = str(Book("BTC/USDT.OKX", levels, 0, 10**18, 10**18, 1)).splitlines()
    assert caption == "Book(BTC/USDT.OKX at 2001-09-09T01:46:40Z: 2 bids, 1 asks)"
    assert head.split() == ["bid_amount", "bid_price", "ask_price", "ask_amount"]
    assert [row.split() for row in rows] == [["1", "99", "101", "2"], ["3", "98"]]
