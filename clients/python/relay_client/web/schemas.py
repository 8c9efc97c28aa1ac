"""Response schemas for the OpenAPI document, derived from the SDK's values by the rules of ``encoding.plain``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, is_dataclass
from datetime import datetime
from decimal import Decimal
from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints

from relay.model.grades import Grade
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.ranges import Range
from relay_client.engine.feeds.trigger_feed import TriggerEvent
from relay_client.values.bar import Bar
from relay_client.values.statistics import ExchangeStatistics
from relay_client.values.symbols import Symbol
from relay_client.web.encoding import MEDIA_TYPES

__all__ = [
    "BARS",
    "BOOK",
    "BOOK_ROWS",
    "DERIVATIVE_ROW",
    "FIRINGS",
    "LIQUIDATION_ROW",
    "MOMENT",
    "QUOTE_ROW",
    "RANGES",
    "RECORDS",
    "STATISTICS",
    "SYMBOLS",
    "TICKS",
    "TRADE_ROW",
]

_SCALARS: dict[object, dict[str, str]] = {
    str: {"type": "string"},
    int: {"type": "integer"},
    float: {"type": "number"},
    bool: {"type": "boolean"},
    type(None): {"type": "null"},
    Decimal: {"type": "string", "format": "decimal"},
    datetime: {"type": "string", "format": "date-time"},
}


@dataclass(frozen=True, slots=True)
class _OrNull:
    kind: Any


def _type_to_json_schema(kind: Any) -> dict[str, Any]:
    """Return the JSON schema of a type. A dict of types describes an object, and a list of one type an array."""
    if isinstance(kind, _OrNull):
        return {"anyOf": [_type_to_json_schema(kind.kind), _SCALARS[type(None)]]}
    if kind is Range or is_dataclass(kind):
        kind = get_type_hints(kind)
    if isinstance(kind, dict):
        members = {
            name.removesuffix("_ns"): _type_to_json_schema(datetime | None if name.endswith("_ns") else member)
            for name, member in kind.items()
        }
        return {"type": "object", "properties": members, "required": list(members)}
    if isinstance(kind, list) or get_origin(kind) is tuple:
        return {"type": "array", "items": _type_to_json_schema((get_args(kind) or kind)[0])}
    if get_origin(kind) is Mapping:
        return {"type": "object", "additionalProperties": _type_to_json_schema(get_args(kind)[1])}
    return (
        {"anyOf": [_type_to_json_schema(one) for one in get_args(kind)]}
        if isinstance(kind, UnionType)
        else _SCALARS[kind]
    )


def _openapi_responses(kind: Any, *, is_table: bool = False) -> dict[int | str, dict[str, Any]]:
    files: dict[str, Any] = {media: {} for media in MEDIA_TYPES.values() if is_table}
    return {200: {"content": files | {MEDIA_TYPES["json"]: {"schema": _type_to_json_schema(kind)}}}}


_TICK = {
    "ticker": str,
    "trade_id": str,
    "time": datetime,
    "price": Decimal,
    "amount": Decimal,
    "taker_buy": bool | None,
    "backfill": bool,
    "quote_amount": Decimal | None,
}
_GRADES = {"grades": dict.fromkeys(map(str, Grade), float), "warning": str}
BARS = _openapi_responses(
    {
        "status": str,
        "warning": str,
        "coverage": [Range],
        "provisional": [Range],
        "missing": [Range],
        "is_simulated": bool,
        "amount_unit": str | None,
        "rows": [Bar],
    },
    is_table=True,
)
TICKS = _openapi_responses(
    {
        "status": str,
        "missing_count": int,
        "missing": [Range],
        "is_simulated": bool,
        "amount_unit": str | None,
        **_GRADES,
        "rows": [_TICK],
    },
    is_table=True,
)
_RECORDS = {
    "status": str,
    "missing": [Range],
    "is_simulated": bool,
    "amount_unit": str | None,
    "rows": [{"ticker": str, "time": str}],
}
RECORDS = _openapi_responses(_RECORDS | _GRADES, is_table=True)
BOOK_ROWS = _openapi_responses(_RECORDS, is_table=True)
_BOOK = {
    "ticker": str,
    "time": datetime,
    "sequence": int | None,
    "is_complete": bool,
    "complete_range": [Decimal | None],
    "amount_unit": str | None,
    "bids": [[Decimal]],
    "asks": [[Decimal]],
}
BOOK = _openapi_responses(_BOOK)
TRADE_ROW = {"time_ns": int, "price": Decimal, "amount": Decimal, "taker_buy": bool | None}
LIQUIDATION_ROW = {"time_ns": int, "price": Decimal, "amount": Decimal, "position_side": str}
QUOTE_ROW = {"time_ns": int, "clock": str, **dict.fromkeys(QUOTE_NUMBERS, Decimal | None)}
DERIVATIVE_ROW = {
    "time_ns": int,
    **dict.fromkeys(("mark_price", "index_price", "funding_rate", "open_interest"), Decimal | None),
    "funding_interval_seconds": int | None,
    "funding_time_ns": int,
}
_NAVIGATION_FIELDS = {"missing": _OrNull(Range), "previous_ns": int, "next_ns": int}
MOMENT = _openapi_responses(
    {
        "ticker": str,
        "at_ns": int,
        "is_simulated": bool,
        "book": {"value": _OrNull(_BOOK), **_NAVIGATION_FIELDS},
        "trades": {"rows": [TRADE_ROW], "missing_before": [Range], **_NAVIGATION_FIELDS},
        "quote": {"value": _OrNull(QUOTE_ROW), **_NAVIGATION_FIELDS},
        "derivative": _OrNull({"value": _OrNull(DERIVATIVE_ROW), **_NAVIGATION_FIELDS}),
        "liquidations": _OrNull({"rows": [LIQUIDATION_ROW], "missing_before": [Range], **_NAVIGATION_FIELDS}),
    }
)
RANGES = _openapi_responses([Range])
SYMBOLS = _openapi_responses({"rows": [Symbol], "notices": [str]})
STATISTICS = _openapi_responses(ExchangeStatistics)
FIRINGS = _openapi_responses([get_type_hints(TriggerEvent) | {"pattern": str, "is_simulated": bool}])
