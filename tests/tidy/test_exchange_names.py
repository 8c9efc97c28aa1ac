"""Code outside an exchange's folder does not know the exchange."""

import ast
import re

from relay.config.exchanges import registered_exchanges
from tests.tidy.test_tidy import name_of, product

EXEMPT = {
    "the registry": ("relay/model/exchanges.py", "relay/model/exchange_symbols.py", "relay/config/exchanges.py"),
    "file layouts": tuple(
        f"relay/files/{name}.py" for name in ("layouts", "columns", "formats/documents", "contracts", "book_messages")
    ),
    "NautilusTrader's names": ("relay_client/export/nautilus.py",),
    "defaults": (
        "relay/model/tickers.py",
        "ingestors/simulation/limits.py",
        "ingestors/simulation/socket_values.py",
    ),
    "ccxt's ids": tuple(f"relay_client/ccxt/patch/{name}.py" for name in ("attachment", "markets", "state")),
    "aliases": ("released.py",),
}
COMMON_WORDS = ("GATE",)
"""Names that the code also uses as ordinary words. They count only in upper case."""
EXAMPLE = re.compile(r"[A-Z*]\.[A-Z]+|(such as|for example|--exchange) [\w-]+")
"""A ticker, or a name that a help text gives as an example."""


def names_and_texts(source):
    """Yield every identifier and string of the code. Comments and docstrings may name whom a rule is about."""
    nodes = list(ast.walk(ast.parse(source)))
    prose = {id(node.value) for node in nodes if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)}
    for node in nodes:
        if id(node) not in prose:
            yield from (value for _, value in ast.iter_fields(node) if isinstance(value, str))


def is_named(exchange, text):
    """Whether a word of the text begins with the name. `aggregate` does not name Gate."""
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", EXAMPLE.sub("", text)).lower()
    if exchange in COMMON_WORDS:
        return re.search(rf"\b{exchange}\b", EXAMPLE.sub("", text)) is not None
    return re.search(rf"(?<![a-z]){exchange.lower()}", words) is not None


def test_a_name_is_found_in_identifiers_and_not_inside_other_words():
    assert all(is_named("OKX", text) for text in ("okx", "OkxSettings", "isOkx", "_okx_row", "OKX is down"))
    assert not any(is_named("GATE", text) for text in ("aggregate", "gateway", "HostGate", "gate", "GATEWAY_PORT"))
    assert is_named("GATE", "GATE")


def test_no_exchange_is_named_outside_its_folder():
    exempt = tuple(path for paths in EXEMPT.values() for path in paths)
    exchanges = registered_exchanges()
    found = [
        f"{name_of(path)}: {text[:80]}"
        for path in product()
        if not name_of(path).endswith(exempt)
        for text in set(names_and_texts(path.read_text()))
        for exchange, package in exchanges.items()
        if exchange.lower() in text.lower()
        and is_named(exchange, text)
        # A sister exchange, whose name begins with this one, may build on it.
        and not name_of(path).startswith(package.replace(".", "/"))
    ]
    assert found == []


def listed_exchanges(source):
    """Yield the exchanges that each tuple, list, set or dictionary of the code names, if they are several."""
    known = set(registered_exchanges())
    for node in ast.walk(ast.parse(source)):
        items = node.keys if isinstance(node, ast.Dict) else getattr(node, "elts", ())
        parts = (part for item in items for part in getattr(item, "elts", [item]))
        texts = (part.value for part in parts if isinstance(part, ast.Constant))
        named = known & {text.upper() for text in texts if isinstance(text, str)}
        if len(named) > 1:
            yield sorted(named)


def test_only_the_facts_list_exchanges_even_among_the_modules_that_may_name_one():
    assert list(listed_exchanges('a = {("OKX", 1): 1, ("gate", 2): 2}; b = ("OKX", "spot")')) == [["GATE", "OKX"]]
    listing = {name_of(path) for path in product() if any(listed_exchanges(path.read_text()))}
    # The default of the setting `exchanges` is a choice, and the patch of ccxt lists the habits of ccxt's own classes.
    others = ("relay/model/tickers.py", *EXEMPT["ccxt's ids"], *EXEMPT["aliases"])
    assert [name for name in listing if not name.endswith(others)] == ["relay/model/exchanges.py"]
