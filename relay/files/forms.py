"""The file forms (sets of columns) of all data kinds other than bars and trades, and the roles they share."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from relay.model.kinds.form import CellType, ColumnRole, FileForm, forms_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import GAP, KINDS, TICK

__all__ = ["FORMS", "FORM_NAMES", "LIST_NAMES", "TIME_ALIASES", "KindForm", "plain_name"]

TIME_ALIASES: Final = ("transactiontime", "createtime", "exchangetime", "eventtime")
"""Names of the time column that are used if a file has none of the usual names."""
_SHARED = (
    ColumnRole("received", CellType.TIME, "receivedns localtimestamp receivedat receivedtime receipttimestamp"),
    ColumnRole("number", CellType.INTEGER),
    ColumnRole("exchange", CellType.TEXT),
)


def plain_name(name: str) -> str:
    """Drop case and punctuation."""
    return re.sub(r"[\W_]", "", name.lower())


@dataclass(frozen=True)
class KindForm:
    """A data kind with one of its file forms, which is a set of columns that its files can have."""

    kind: Kind
    form: FileForm

    @cached_property
    def roles(self) -> dict[str, ColumnRole]:
        """The form's column roles by name, except time, clock and symbol."""
        return {role.name: role for role in (*self.form.roles, *_SHARED)}

    @cached_property
    def aliases(self) -> dict[str, tuple[str, ...]]:
        """The column names of each role; the first that a file has is used."""
        return {
            name: tuple(dict.fromkeys((*role.aliases.split(), plain_name(name)))) for name, role in self.roles.items()
        }

    @cached_property
    def needed(self) -> tuple[str, ...]:
        """The roles without which a file cannot be read."""
        return ("time", *(role.name for role in self.form.roles if role.is_needed))

    @cached_property
    def marks(self) -> frozenset[str]:
        """The column names that identify a file as having this form."""
        return frozenset(self.form.marks.split())


FORMS: Final = tuple(
    KindForm(kind, form) for kind in KINDS.values() if kind not in (TICK, GAP) for form in forms_of(kind)
)
FORM_NAMES: Final = frozenset(
    name
    for one in FORMS
    for names in (*one.aliases.values(), one.form.time_aliases.split(), TIME_ALIASES)
    for name in names
)
LIST_NAMES: Final = frozenset(role.name for one in FORMS for role in one.form.roles if role.cell is CellType.LIST)
"""The columns that hold lists, which only our own exports have."""
