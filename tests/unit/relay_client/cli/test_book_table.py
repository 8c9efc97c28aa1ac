"""The table of ``relay book``."""

from relay.protocol.books.levels import PriceLevels
from relay_client.cli.book import _shown
from relay_client.values.book import Book


def test_the_table_of_a_contract_names_the_unit_of_its_amounts():
    levels = PriceLevels(0, 0)
    levels.apply_json(b'[["99", "1"]]', b'[["101", "2"]]', 0)
    contract = Book("BTC/USDT:USDT.OKX", levels, 0, 10**18, 10**18, 1, unit="0.01 BTC")
    spot = Book("BTC/USDT.OKX", levels, 0, 10**18, 10**18, 1)
    assert _shown(contract).caption == "amounts in units of 0.01 BTC"
    assert _shown(spot).caption is None
