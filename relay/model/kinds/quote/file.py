"""Quotes in files, such as ``timestamp,symbol,ask_amount,ask_price,bid_price,bid_amount``."""

from __future__ import annotations

from decimal import Decimal
from functools import reduce

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.form import CellType, ColumnRole, Columns, FileForm
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.storage import STORED_NUMBER

__all__ = ["FORMS"]

_NAMES = {
    "price": "best{0}price {0}px {0}px00 best{0} {0}",
    "amount": "best{0}qty best{0}size best{0}amount best{0}quantity {0}qty {0}size {0}sz {0}sz00 {0}quantity "
    "{0}volume {0}vol",
}
_ROLES = tuple(
    ColumnRole(f"{side}_{what}", CellType.NUMBER, names.format(side), is_needed=True, may_be_empty=True)
    for side in ("bid", "ask")
    for what, names in _NAMES.items()
)
_ZERO = pa.scalar(Decimal(0), STORED_NUMBER)
_SAFE_NUMBER_MAX = pa.scalar(Decimal(9 * 10**9), STORED_NUMBER)
"""A smaller number with at most nine decimals fits a message's integers."""


def _to_table_columns(values: Columns) -> Columns:
    """Set a side's price and amount to null if its amount is 0.

    A side that has only a price or only an amount is otherwise left unchanged, and is refused later.
    """
    rows = dict(values)
    for side in ("bid", "ask"):
        is_empty = pc.equal(values[f"{side}_amount"], _ZERO).fill_null(False)
        for name in (f"{side}_price", f"{side}_amount"):
            rows[name] = pc.if_else(is_empty, None, values[name])
    return rows


def _possibly_invalid_mask(rows: Columns) -> pa.Array:
    masks = [pc.xor(rows[f"{side}_price"].is_null(), rows[f"{side}_amount"].is_null()) for side in ("bid", "ask")]
    for name in QUOTE_NUMBERS:
        short = rows[name].cast(pa.decimal128(38, 9), safe=False).cast(STORED_NUMBER)
        masks += [pc.not_equal(short, rows[name]), pc.greater(rows[name], _SAFE_NUMBER_MAX)]
    return reduce(pc.or_kleene, masks).fill_null(False)


FORMS = (
    FileForm(
        "quotes",
        (*_ROLES, ColumnRole("sequence", CellType.INTEGER, "updateid")),
        marks="bidprice bestbidprice bidpx bidpx00 bestbid bid askprice bestaskprice askpx askpx00 bestask ask",
        names=r"book_?ticker|(?<![a-z])(quotes|bbo)(?![a-z])",
        folders=r"book_?ticker",
        finish=_to_table_columns,
        suspects=_possibly_invalid_mask,
        silence_ns=10 * 10**9,
    ),
)
