"""Which rows of a table came from a source. :mod:`.summaries` names each row's source by the same rule."""

from __future__ import annotations

import operator
from functools import reduce
from typing import NamedTuple

import pyarrow.compute as pc
from pyiceberg.expressions import AlwaysFalse, AlwaysTrue, And, BooleanExpression, Or
from pyiceberg.expressions.parser import parse

from relay.model import sources
from relay.model.kinds.registry import KINDS
from relay.tables.filters import equal_filter
from relay.tables.schema import TABLE_COLUMNS

__all__ = ["ONLY_FETCHED", "Condition", "source_arrow_filter", "source_conditions", "source_filter"]


class Condition(NamedTuple):
    """One filter condition, as an Iceberg and as an Arrow expression. Neither evaluates to null."""

    iceberg: BooleanExpression
    arrow: pc.Expression


def _equals_condition(column: str, value: str | bool) -> Condition:
    iceberg = parse(f"{column} = {str(value).lower()}") if isinstance(value, bool) else equal_filter(column, value)
    return Condition(iceberg, pc.field(column).is_valid() & (pc.field(column) == value))


def _null_condition(column: str) -> Condition:
    return Condition(parse(f"{column} IS NULL"), pc.field(column).is_null())


_HAS_NO_SOURCE = _null_condition("imported_from"), _null_condition("fetched_from")
_LOGGED = Condition(parse("log_partition >= 0"), pc.field("log_partition") >= 0)
_IMPORTED = Condition(parse("log_partition < 0"), pc.field("log_partition") < 0)
ONLY_FETCHED = {kind.storage.table for kind in KINDS.values() if kind.no_feed}
"""The tables of the kinds without a feed."""


def source_conditions(table: str, source: str) -> list[tuple[Condition, ...]]:
    """Return a source's filter as an OR of ANDs of conditions; empty if no row can be from the source."""
    columns = TABLE_COLUMNS[table].names
    if "fetched_from" not in columns:
        # These tables hold gaps and revisions of live bars, which only feeds produce.
        return [()] if source == sources.FEED else []
    if file := sources.file_of(source):
        return [(_equals_condition("imported_from", file),)]
    flags = [name for name in ("is_fetched", "backfill") if name in columns]
    if source == sources.FEED:
        return (
            []
            if table in ONLY_FETCHED
            else [(*_HAS_NO_SOURCE, _LOGGED, *(_equals_condition(name, value=False) for name in flags))]
        )
    if source == sources.UNKNOWN:
        signs = [_IMPORTED, *(_equals_condition(name, value=True) for name in flags), *map(_null_condition, flags)]
        return [(*_HAS_NO_SOURCE, sign) for sign in signs]
    named: list[tuple[Condition, ...]] = [(_equals_condition("fetched_from", source), _null_condition("imported_from"))]
    # Before 0.4.0, kinds without a feed recorded no source, and were fetched only from an API.
    return [*named, (*_HAS_NO_SOURCE, _LOGGED)] if source == sources.API and table in ONLY_FETCHED else named


def source_filter(table: str, source: str) -> BooleanExpression:
    """Return the Iceberg filter for a source's rows."""
    each = (
        And(AlwaysTrue(), AlwaysTrue(), *(one.iceberg for one in all_of)) for all_of in source_conditions(table, source)
    )
    return Or(AlwaysFalse(), AlwaysFalse(), *each)


def source_arrow_filter(table: str, source: str) -> pc.Expression:
    """Return the Arrow filter for a source's rows."""
    found = pc.scalar(False)
    for all_of in source_conditions(table, source):
        found |= reduce(operator.and_, (one.arrow for one in all_of), pc.scalar(True))
    return found
