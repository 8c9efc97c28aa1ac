"""Finds the columns that were not read although they change the meaning of those that were."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from relay.files.columns import ColumnPlan, Sample
from relay.files.contracts import has_amounts_in_contracts
from relay.files.layouts import normalize_column_name
from relay.files.options import ReadOptions
from relay.model.kinds.registry import LATE_KINDS
from relay.model.tickers import Ticker

__all__ = ["qualifier_warnings"]


class _Qualifier(NamedTuple):
    """A type of column that changes the meaning of other columns, such as a multiplier or a time zone.

    Attributes:
        names, neutral: patterns for the normalized column names, and for the values that have no effect.
        roles: a file is affected only if it has one of these roles.
        settled_by: options and ``--columns`` roles. If the user passes any of them, the column is not reported.
    """

    names: str
    neutral: str
    roles: tuple[str, ...]
    effect: str
    remedy: str
    settled_by: tuple[str, ...] = ()

    def is_neutral(self, cell: str, ticker: Ticker) -> bool:
        """Return whether a value changes nothing. The base asset's name is ``base``, unless amounts are contracts."""
        words = [cell.lower()]
        if cell.lower() == ticker.base.lower() and not has_amounts_in_contracts(ticker):
            words.append("base")
        return any(re.fullmatch(self.neutral, word) for word in words)


_ONE = r"1([.,]0*)?"
_FALSE = "false|f|no|n|0"
_SIDE_EFFECT = "may say that the side is not the taker's"
_SIDE_ROLES = ("side", "is_taker", "is_maker")
_PRICES = ("price", "open", "bid_price", "mark_price")
_LATE_STATE_QUALIFIER = _Qualifier(
    "kind",
    f"(?!({'|'.join(LATE_KINDS)})$).*",
    ("time",),
    "says that nobody knows when these rows held",
    "do not import them, and move late states with a backup",
)
_QUALIFIERS = (
    _Qualifier(
        "(is)?(taker|aggressor)|takerormaker|makertaker|liquidity(side|indicator)?|role|exectype",
        f"(?!({_FALSE}|m|maker)$).*",
        ("side",),
        _SIDE_EFFECT,
        "pass --columns is_taker={0}, or is_taker=none if the side is always the taker's",
        _SIDE_ROLES,
    ),
    _Qualifier(
        "(is)?maker",
        "(?!(true|t|yes|1)$).*",
        ("side",),
        _SIDE_EFFECT,
        "pass --columns is_maker={0}, or is_maker=none if the side is always the taker's",
        _SIDE_ROLES,
    ),
    _Qualifier(
        "(contract|quanto)?multiplier|contractsize|ctval|(volume|amount|size|qty|quantity)?unit",
        f"{_ONE}|base",
        ("amount", "volume"),
        "may give the amounts another unit",
        "for trades and bars, pass --volume-unit with base, quote or a contract's size",
        ("volume_unit",),
    ),
    _Qualifier(
        "(price|amount|size|qty)?(scale|expo|exponent|divisor)|pricemultiplier|(adj|adjustment|split)factor",
        f"{_ONE}|0",
        _PRICES,
        "may scale the numbers",
        "apply it to the file",
    ),
    _Qualifier(
        "timezone|tz|(utc|gmt|tz)offset",
        r"(etc/)?(utc|gmt)|z|[-+]?0+(:00)?",
        ("time",),
        "may put the times in another zone",
        "pass --timezone",
        ("timezone",),
    ),
    _Qualifier(
        "(is)?(cancell?ed|busted|deleted|synthetic|interpolated)",
        _FALSE,
        _PRICES,
        "may mark rows that the market never had",
        "remove those rows",
    ),
    _LATE_STATE_QUALIFIER,
)


def qualifier_warnings(
    plan: ColumnPlan, header: Sequence[str], sample: Sample, options: ReadOptions, *, ticker: Ticker
) -> Iterator[str]:
    """Yield a warning for each unread column that may change the meaning of others, unless an option resolves it."""
    unread = [(name, sample[at]) for at, name in enumerate(header) if at not in plan.positions.values()]
    if "candle_acc_trade_volume" in header:
        # In Upbit's candles, the unit is their length in minutes.
        unread = [(name, cells) for name, cells in unread if name != "unit"]
    qualifiers = (_LATE_STATE_QUALIFIER,) if plan.is_export else _QUALIFIERS
    for one in qualifiers:
        is_settled = any(name in plan.stated or getattr(options, name, "") for name in one.settled_by)
        if is_settled or plan.positions.keys().isdisjoint(one.roles):
            continue
        for name, cells in unread:
            if not re.fullmatch(one.names, normalize_column_name(name)):
                continue
            if example := next((cell for cell in cells if not one.is_neutral(cell, ticker)), ""):
                yield (
                    f"expected no unread column that changes the meaning of others, found {name!r} with "
                    f"{example[:40]!r}, which {one.effect}; {one.remedy.format(name)}"
                )
