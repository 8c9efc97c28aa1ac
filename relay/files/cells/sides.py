"""Sides that a file gives as numbers, or as the sign of the amount."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from decimal import Decimal

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.cells.numbers import NUMBER, clean_text_cells
from relay.files.layouts import SIDES

__all__ = ["POSITIVE", "make_sale_amounts_positive", "side_words"]

POSITIVE = "positive"
_CODES = {"1": ("1", "+1", "1.0"), "-1": ("-1", "-1.0"), "2": ("2", "2.0"), "0": ("0", "0.0")}
_VALUES_MAX = 100


def side_words(
    role: str, columns: Iterable[pa.Array], buy: str, note: Callable[[str], None], *, is_gate: bool
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the values that mean the taker bought, and those that mean the taker sold.

    Args:
        columns: the side's cells; read only as far as needed.
        buy: the text of ``--buy``.

    Raises:
        SettingsError: the values are numbers whose meaning differs between sources.
    """
    if role not in ("side", "maker_side"):
        return SIDES[role]
    counts: dict[str, int] = {}
    for cells in columns:
        for row in pc.ascii_lower(clean_text_cells(cells)).drop_null().value_counts()[:_VALUES_MAX].to_pylist():
            value = next((code for code, forms in _CODES.items() if row["values"] in forms), row["values"])
            counts[value] = counts.get(value, 0) + row["counts"]
        if len(counts) > 1 or counts.keys() - _CODES.keys():
            break
    usual = sorted(counts, key=lambda value: -counts[value])[:2]
    buy = buy.lower().replace(POSITIVE, "")
    if not buy and not (usual and set(usual) <= _CODES.keys()):
        return SIDES[role]
    if not buy and "-1" in counts:
        buy = "1"
        usual = ["1", "-1"]
    elif not buy and is_gate and set(usual) <= {"1", "2"}:
        note("the side 1 is read as a sale and 2 as a purchase, as Gate writes them; --buy 1 changes that")
        buy = "2"
    sold = [value for value in usual if value != buy]
    if not buy or len(sold) > 1:
        raise SettingsError(
            f"expected to know which of the sides {' and '.join(sorted(usual))!s:.80} is a purchase; pass --buy VALUE "
            "(2 at Gate, 1 in FIX), or --columns side=none"
        )
    words = _CODES.get(buy, (buy,)), tuple(form for value in sold for form in _CODES.get(value, (value,))) or ("sell",)
    return words if role == "side" else (words[1], words[0])


def make_sale_amounts_positive(rows: dict[str, pa.Array], *, gives_side: bool) -> dict[str, pa.Array]:
    """Make the negative amounts of sales positive. A negative purchase is left as it is, and becomes a bad row."""
    sign = pc.sign(rows["amount"])
    if gives_side:
        rows = rows | {"taker_buy": pc.if_else(pc.equal(sign, 0), None, pc.greater(sign, 0))}
    is_sale = pc.invert(rows["taker_buy"]).fill_null(False) if "taker_buy" in rows else True
    is_negative_sale = pc.and_(pc.less(rows["amount"], pa.scalar(Decimal(0), NUMBER)), is_sale).fill_null(False)
    amounts = rows.keys() & {"amount", "quote_amount"}
    return rows | {name: pc.if_else(is_negative_sale, pc.abs(rows[name]), rows[name]) for name in amounts}
