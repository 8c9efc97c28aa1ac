"""The names of Hyperliquid's spot tokens in tickers. A wrapped token, such as UBTC, gets its underlying's name."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from ingestors.exchanges.numbers import whole

__all__ = ["SpotToken", "read_tokens"]

_WRAPPED = {
    "HPENGU": "PENGU",
    "UBONK": "BONK",
    "UBTC": "BTC",
    "UDZ": "2Z",
    "UETH": "ETH",
    "UFART": "FARTCOIN",
    "UPUMP": "PUMP",
    "USDT0": "USDT",
    "USOL": "SOL",
    "UUUSPX": "SPX",
    "UXPL": "XPL",
    "XAUT0": "XAUT",
}
"""The underlying assets of wrapped tokens, used if a token's full name does not begin with "Unit ".

Stored tickers depend on this table, so it must never change.
"""


class SpotToken(NamedTuple):
    """A spot token.

    Attributes:
        listed_as: the token's name at the exchange.
        asset: the token's name in tickers.
        released_as: the token's name in the tickers of release 0.3.0.
    """

    listed_as: str
    asset: str
    released_as: str
    size_decimals: int


def read_tokens(rows: Iterable[Any]) -> dict[int, SpotToken]:
    """Return tokens by their ``index`` field, which is not their position. If two share a name, the older keeps it."""
    readable = [row for row in rows if isinstance(row, dict) and {"index", "name", "szDecimals"} <= row.keys()]
    tokens = {}
    taken = set()
    for row in sorted(readable, key=lambda row: whole(row["index"])):
        name = str(row["name"])
        plain, released_as = _unwrapped_asset_names(row)
        asset = name if plain.upper() in taken else plain
        taken.add(asset.upper())
        tokens[whole(row["index"])] = SpotToken(name, asset, released_as, whole(row["szDecimals"]))
    return tokens


def _unwrapped_asset_names(row: Mapping[str, Any]) -> tuple[str, str]:
    name = str(row["name"])
    if name.startswith("U") and str(row.get("fullName")).startswith("Unit "):
        # Release 0.3.0 removed every U from the name, not only the prefix. Where that gave a wrong name, the exchange's
        # name is used unchanged.
        released_as = name.replace("U", "")
        return released_as if released_as == name.lstrip("U") else name, released_as
    return _WRAPPED.get(name, name), _WRAPPED.get(name, name)
