"""Order books in files: a level in each row, the best levels of a whole book in each row, or the table's own rows."""

from __future__ import annotations

from relay.model.kinds.book import KIND
from relay.model.kinds.form import CellType, ColumnRole, FileForm, own_columns, stored_roles

__all__ = ["FORMS", "LEVELS_IN_A_ROW"]

LEVELS_IN_A_ROW = 250
_IS_SNAPSHOT = (
    ("true", "1", "t", "yes", "wahr", "snap", "snapshot", "partial"),
    ("false", "0", "f", "no", "falsch", "set", "update", "delta"),
)
_IS_BID = (("bid", "b", "bids", "buy"), ("ask", "a", "asks", "sell", "s"))

_CHANGES = FileForm(
    "book levels",
    (
        ColumnRole("is_snapshot", CellType.FLAG, "updatetype eventtype", is_needed=True, words=_IS_SNAPSHOT),
        ColumnRole("side", CellType.FLAG, is_needed=True, words=_IS_BID),
        ColumnRole("price", CellType.DIGITS, "px", is_needed=True),
        ColumnRole("amount", CellType.DIGITS, "qty size quantity sz volume", is_needed=True),
        ColumnRole("sequence", CellType.INTEGER, "lastupdateid"),
        ColumnRole("last", CellType.INTEGER, "finalupdateid updateid seqid changeid seq"),
        ColumnRole("first", CellType.INTEGER, "firstupdateid"),
        ColumnRole("previous", CellType.INTEGER, "pu prevfinalupdateid prevupdateid prevseqid prevchangeid pseq"),
    ),
    marks="issnapshot updatetype firstupdateid lastupdateid finalupdateid level depth pricelevel",
    words="snapshot snap partial l2update delta",
    names=r"(?<![a-z])(depth|book|l2|lob)(?![a-z])(?!_?ticker)|order_?book|bookdepth",
    folders=r"incremental_book_l2|bookdepth|t_depth",
    is_levels=True,
)
_WHOLE = FileForm(
    "book snapshots",
    tuple(
        ColumnRole(f"{side}[{at}].{what}", CellType.DIGITS, is_needed=at == 0, may_be_empty=True)
        for at in range(LEVELS_IN_A_ROW)
        for side in ("asks", "bids")
        for what in ("price", "amount")
    ),
    marks="asks0price bids0price",
    is_levels=True,
)
_STORED = FileForm("book updates", stored_roles(own_columns(KIND)), marks="bidprices askprices")

FORMS = (_CHANGES, _WHOLE, _STORED)
