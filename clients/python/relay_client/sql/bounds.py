"""Analyzes which rows and columns a query may read. Where that is unclear, it assumes all of them."""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from relay_client.common.extras import import_optional

__all__ = ["QueryInputs", "RowFilter", "analyze_query_inputs"]

_Node = dict[str, Any]
_MIRRORED_COMPARISONS = {"GREATERTHAN": "LESSTHAN", "LESSTHAN": "GREATERTHAN", "EQUAL": "EQUAL"}
_TIME_TYPES = {"time": "TIMESTAMPTZ", "start": "TIMESTAMPTZ", "time_ns": "BIGINT"}
_SERIES_FILTER_COLUMNS = ("ticker", "time", "time_ns")
_FILTER_COLUMNS = {
    "ohlc": ("ticker", "period_seconds", "start"),
    **dict.fromkeys(("missing", "grades"), ("ticker", "kind")),
    **dict.fromkeys(("asset_samples", "asset_totals"), ("asset", "time", "time_ns")),
}
_SLACK_NS = 60 * 10**9
"""A margin on a query's upper time bound, because the query evaluates ``now()`` later than this analysis."""


@dataclass(frozen=True, slots=True)
class RowFilter:
    """Rows of these tickers, periods, data kinds and assets (None for any) in [start_ns, end_ns)."""

    tickers: frozenset[str] | None = None
    periods: frozenset[int] | None = None
    start_ns: int = 0
    end_ns: int = 2**63 - 1
    kinds: frozenset[str] | None = None
    assets: frozenset[str] | None = None

    def allows(self, ticker: str, period_seconds: int) -> bool:
        """Return whether a series may be needed."""
        return (self.tickers is None or ticker in self.tickers) and (
            self.periods is None or period_seconds in self.periods
        )


@dataclass(frozen=True, slots=True)
class QueryInputs:
    """What a query reads.

    Attributes:
        rows: for each of its tables, the bounds of each place where it reads it.
        columns: every name that may be a column, in lower case; None if it may read any.
    """

    rows: Mapping[str, Sequence[RowFilter]]
    columns: frozenset[str] | None


def analyze_query_inputs(connection: Any, query: str, parameters: Any, tables: Sequence[str]) -> QueryInputs:
    """Return what a query needs of some tables."""
    if re.fullmatch(r"\s*(describe|show)\b[^;]*;?\s*", query, re.IGNORECASE):
        return QueryInputs({}, None)
    # Only SELECT can be parsed this way, and the function query() hides its tables in text.
    if not re.search(r"\bquery(_table)?\s*\(", query, re.IGNORECASE):
        with suppress(RecursionError):
            tree = _parse_sql(connection, query)
            if not tree["error"]:
                return QueryInputs(
                    _row_bounds(tree, tables, _ConstantEvaluator(connection, parameters)), _referenced_columns(tree)
                )
    return QueryInputs(
        {table: [RowFilter()] for table in tables if re.search(rf"\b{table}\b", query, re.IGNORECASE)}, None
    )


def _row_bounds(tree: _Node, tables: Sequence[str], evaluate: _ConstantEvaluator) -> dict[str, list[RowFilter]]:
    found: dict[str, list[RowFilter]] = {}
    for node, parent in _walk_nodes(tree, {}):
        if node.get("type") != "BASE_TABLE" or (table := _table_name(node)) not in tables:
            continue
        is_alone = parent.get("from_table") is node and not node.get("column_name_alias") and not node.get("sample")
        bounds = RowFilter()
        for column, operator, values in _required_conditions(parent.get("where_clause") if is_alone else None):
            name = column[-1].lower()
            if column[:-1] in ([], [node.get("alias") or table]) and name in _FILTER_COLUMNS.get(
                table, _SERIES_FILTER_COLUMNS
            ):
                bounds = _apply_condition(bounds, name, operator, evaluate, values)
        found.setdefault(table, []).append(bounds)
    return found


def _referenced_columns(tree: _Node) -> frozenset[str] | None:
    names: set[str] = set()
    last_names: set[str] = set()
    tables: set[str] = set()
    for node, _ in _walk_nodes(tree, {}):
        # Assume all columns for `*`, positional references, NATURAL joins, PIVOT and SHOW, which read columns without
        # naming them.
        is_open = node.get("class") in ("STAR", "POSITIONAL_REFERENCE") or node.get("ref_type") == "NATURAL"
        if is_open or node.get("type") in ("PIVOT", "SHOW_REF"):
            return None
        if node.get("type") == "BASE_TABLE":
            if node.get("column_name_alias"):
                return None
            tables.add((node.get("alias") or _table_name(node)).lower())
        if node.get("class") == "COLUMN_REF":
            parts = [part.lower() for part in node["column_names"]]
            # Any part of a dotted name may be the column, as in `table.column` or `column.field`.
            names.update(parts)
            last_names.add(parts[-1])
        names.update(str(name).lower() for name in node.get("using_columns") or ())
        # `price.round(2)` is parsed as a function of the schema `price`.
        names.update(str(node.get(part) or "").lower() for part in ("schema", "catalog"))
    # A table's name used as a column selects a struct of all its columns.
    return None if tables & last_names else frozenset(names)


class _ConstantEvaluator:
    """Has DuckDB evaluate an expression, which fails unless it is constant."""

    def __init__(self, connection: Any, parameters: Any) -> None:
        self._connection = connection
        self._parameters = (
            parameters if isinstance(parameters, Mapping) else {str(n): v for n, v in enumerate(parameters or (), 1)}
        )

    def __call__(self, expression: _Node, kind: str) -> Any:
        expression = copy.deepcopy(expression)
        nodes = [node for node, _ in _walk_nodes(expression, {})]
        if any(
            node.get("class") in ("SUBQUERY", "COLUMN_REF") or node.get("function_name") == "random" for node in nodes
        ):
            return None
        values = {}
        for node in nodes:
            if node.get("class") == "PARAMETER":
                values[f"p{node['identifier']}"] = self._parameters.get(node["identifier"])
                node["identifier"] = f"p{node['identifier']}"
        tree = _parse_sql(self._connection, "SELECT 1")
        tree["statements"][0]["node"]["select_list"] = [expression | {"alias": "value"}]
        value = f"value::{kind}" if kind != "TIMESTAMPTZ" else "epoch_ns(value::TIMESTAMPTZ)"
        try:
            text = self._connection.execute("SELECT json_deserialize_sql(?::JSON)", [json.dumps(tree)]).fetchone()[0]
            return self._connection.execute(f"SELECT {value} FROM ({text})", values).fetchone()[0]  # noqa: S608
        except import_optional("duckdb").Error:
            return None


def _parse_sql(connection: Any, query: str) -> _Node:
    tree: _Node = json.loads(connection.execute("SELECT json_serialize_sql(?::VARCHAR)", [query]).fetchone()[0])
    return tree


def _walk_nodes(value: Any, parent: _Node) -> Iterator[tuple[_Node, _Node]]:
    if isinstance(value, dict):
        yield value, parent
        for child in value.values():
            yield from _walk_nodes(child, value)
    elif isinstance(value, list):
        for child in value:
            yield from _walk_nodes(child, parent)


def _table_name(node: _Node) -> str:
    return str(node.get("table_name", "")).lower()


def _required_conditions(node: _Node | None) -> Iterator[tuple[list[str], str, list[_Node]]]:
    """Yield column, comparison and values of the conditions that every row must meet."""
    if node is None:
        return
    kind = node["type"].removeprefix("COMPARE_").removesuffix("OREQUALTO")
    found: list[tuple[_Node, str, list[_Node]]] = []
    if kind == "CONJUNCTION_AND":
        for child in node["children"]:
            yield from _required_conditions(child)
    elif kind == "IN":
        found = [(node["children"][0], "EQUAL", node["children"][1:])]
    elif kind == "BETWEEN":
        found = [(node["input"], "GREATERTHAN", [node["lower"]]), (node["input"], "LESSTHAN", [node["upper"]])]
    elif kind in _MIRRORED_COMPARISONS:
        found = [(node["left"], kind, [node["right"]]), (node["right"], _MIRRORED_COMPARISONS[kind], [node["left"]])]
    yield from (
        (column["column_names"], how, values) for column, how, values in found if column["type"] == "COLUMN_REF"
    )


def _apply_condition(
    bounds: RowFilter, column: str, operator: str, evaluate: _ConstantEvaluator, nodes: Sequence[_Node]
) -> RowFilter:
    kind = {"period_seconds": "BIGINT", **_TIME_TYPES}.get(column, "VARCHAR")
    is_collated = any(node.get("class") == "COLLATE" for node, _ in _walk_nodes(list(nodes), {}))
    if is_collated or None in (values := [evaluate(node, kind) for node in nodes]):
        return bounds
    if column in _TIME_TYPES:
        start_ns = min(values) - 1_000 if operator != "LESSTHAN" else 0
        end_ns = max(values) + _SLACK_NS if operator != "GREATERTHAN" else bounds.end_ns
        return replace(bounds, start_ns=max(bounds.start_ns, start_ns), end_ns=min(bounds.end_ns, end_ns))
    if operator != "EQUAL":
        return bounds
    field = {"ticker": "tickers", "kind": "kinds", "asset": "assets", "period_seconds": "periods"}[column]
    changes: dict[str, Any] = {field: frozenset(values)}
    return replace(bounds, **changes)
