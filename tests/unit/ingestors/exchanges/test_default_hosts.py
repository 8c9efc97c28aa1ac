"""Every default host and port is one that the installed ccxt uses too, which follows the exchanges' changes."""

import re
from urllib.parse import urlsplit

import pytest

from ingestors.exchanges.registry import definition_of
from relay.config.exchanges import registered_exchanges

pro = pytest.importorskip("ccxt.pro")
CCXT_IDS = {"COINBASE": ("coinbase", "coinbaseexchange")}
ARCHIVES = {"public.bybit.com", "quote-saver.bycsi.com", "history.deribit.com"}
UNKNOWN_TO_CCXT = {"stream-sbe.binance.com", *ARCHIVES}


def address(url):
    parts = urlsplit(url)
    return parts.hostname, parts.port or 443


def ccxt_addresses(name):
    found = set()
    for ccxt_id in CCXT_IDS.get(name, (name.lower(),)):
        described = getattr(pro, ccxt_id)().describe()
        text = repr(described["urls"]["api"]).replace("{hostname}", described.get("hostname") or "")
        found |= set(map(address, re.findall(r"(?:https|wss)://[^/']+", text)))
    return found


@pytest.mark.parametrize("name", registered_exchanges())
def test_default_hosts_and_ports_are_those_of_ccxt(name):
    defaults = [str(value) for value in definition_of(name).settings().model_dump().values()]
    ours = {address(url) for url in defaults if url.startswith(("https://", "wss://"))}
    assert ours
    assert {one for one in ours if one[0] not in UNKNOWN_TO_CCXT} <= ccxt_addresses(name)
