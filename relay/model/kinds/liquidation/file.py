"""Liquidations in files. Most have the columns of trades, where ``side`` is that of the closing order."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.form import CellType, ColumnRole, Columns, FileForm

__all__ = ["FORMS"]

_IS_LONG = (("sell", "s", "long"), ("buy", "b", "short"))


def _to_table_columns(values: Columns) -> Columns:
    # Treat the rows as a sample unless the file states otherwise, because it may lack liquidations.
    is_sample = values.get("is_sample", pa.nulls(len(values["side"]), pa.bool_())).fill_null(True)
    return values | {"position_side": pc.if_else(values["side"], "long", "short"), "is_sample": is_sample}


FORMS = (
    FileForm(
        "liquidations",
        (
            ColumnRole("price", CellType.NUMBER, "px", is_needed=True),
            ColumnRole("amount", CellType.NUMBER, "accumulatedfillquantity size qty quantity sz", is_needed=True),
            ColumnRole("side", CellType.FLAG, "positionside", is_needed=True, words=_IS_LONG),
            ColumnRole("is_sample", CellType.FLAG),
        ),
        marks="issample accumulatedfillquantity",
        words="liquidation liquidations liquidated",
        names=r"liquidation|force_?order|(?<![a-z])liqs(?![a-z])",
        folders=r"liquidations|liquidationsnapshot",
        finish=_to_table_columns,
    ),
)
