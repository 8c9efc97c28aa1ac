"""Writes ``data.md`` from the tables' schemas and ``fields.toml``, and ``support.md`` from the exchange registry."""

from __future__ import annotations

import random
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa

from ingestors.clock import system_clock
from ingestors.exchanges.definition import AdapterContext, ConsecutiveIds, ExchangeDefinition, LocalNumbers
from ingestors.exchanges.registry import definition_of
from ingestors.settings import IngestorSettings
from relay.config.exchanges import registered_exchanges
from relay.model.best_grades import best_grade
from relay.model.exchanges import MarketGroup
from relay.model.kinds.registry import KINDS
from relay.observability import Counters
from relay.tables.schema import TABLE_COLUMNS

__all__ = ["data_page", "support_page"]

_FACTS = tomllib.loads(Path(__file__).with_name("fields.toml").read_text(encoding="utf-8"))
_DATA_HEAD = """\
The columns of the tables in the namespace `market`, which [SQL](export.md) and `to_arrow()` return. The SDK's objects
have [similar attributes](api.md). SQL's `ohlc` leaves out the columns that say how and when a bar was stored.

- Times are UTC. A column that ends in `_ns` counts nanoseconds since 1970; a timestamp has microseconds.
- Prices are in the quote asset, and exact.
- Amounts and volumes are as the exchange sends them: the base asset for spot, and the market's unit for a contract.
- Null never means zero. It means unknown, unless a description says otherwise.
- No column holds a [grade](verify.md#grades), because grades belong to time. SQL's table `grades` lists them."""
_SUPPORT_HEAD = """\
No adapter was run against its live exchange; [`relay doctor --live`](exchanges.md#check-the-exchanges) does that from
your network. "Recorded" means that tests read real traffic of that kind, and "stand-in" that they use only our own
model of the exchange's documents. Every exchange has the history of candles. Only trades can be repaired. A single
market may [lack a kind](exchanges.md#kinds-that-are-not-served); `fast` is a value of the exchange's `book_channel`.
A book's evidence is what reveals a lost update. With "none", one that the exchange omits goes unnoticed."""
_GRADES_HEAD = """\
## Best grades

This is the best [grade](verify.md#grades) that recorded time can reach. Checked trades need the exchange's candles,
which a recording fetches by itself; trades that are fetched page by page are proved. Checked quotes need their market's
book in the recording. Every other kind, and bars, are at best received."""
_GRADED_KINDS = ("tick", "book", "quote")
_SHOWN_KINDS = [name for name, kind in KINDS.items() if not kind.published_by]


def data_page() -> Iterator[str]:
    """Yield the page's paragraphs.

    Raises:
        KeyError: ``fields.toml`` lacks a column or a kind's table.
    """
    yield _DATA_HEAD
    for table in dict.fromkeys([*_FACTS["tables"], *(kind.storage.table for kind in KINDS.values())]):
        own = _FACTS["tables"][table]
        rows = (
            f"| `{field.name}` | {_type_name(field.type)} | {own.get(field.name) or _FACTS['columns'][field.name]} |"
            for field in TABLE_COLUMNS[table]
        )
        yield from (f"## {table}", own["about"], "\n".join(["| column | type | meaning |", "|---|---|---|", *rows]))


def support_page() -> Iterator[str]:
    """Yield the page's paragraphs."""
    yield _SUPPORT_HEAD
    head = ["exchange", *_SHOWN_KINDS, "missed trades", "past trades", "book depth and interval", "book evidence"]
    parts = [
        (name, segment, part)
        for name in registered_exchanges()
        for segment, part in {"": definition_of(name), **definition_of(name).segments}.items()
        if part.live
    ]
    rows = [_support(*one) for one in parts]
    other = [
        "MEXC spot and any other, through ccxt",
        "stand-in",
        *["no"] * (len(_SHOWN_KINDS) - 1),
        "from the recent ones",
        "no",
        "",
        "",
    ]
    kinds = [{"derivative": "polled", "funding": "stand-in"}.get(kind, "no") for kind in _SHOWN_KINDS]
    polled = ["perpetuals of any other", *kinds, "", "no", "", ""]
    yield _table(head, [*rows, other, polled])
    yield _GRADES_HEAD
    graded = [_best_grades(*one) for one in parts]
    yield _table(["exchange", *_GRADED_KINDS], [*graded, [other[0], best_grade("", "spot", "tick"), "no", "no"]])


def _table(head: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows))


def _label(name: str, segment: str) -> str:
    return f"{name} {segment or _FACTS['main_segments'].get(name, '')}".strip()


def _best_grades(name: str, segment: str, part: ExchangeDefinition[Any]) -> list[str]:
    group: MarketGroup = "contracts" if "derivative" in part.live else "spot"
    grades = [best_grade(name, group, kind) if kind in part.live else "no" for kind in _GRADED_KINDS]
    return [_label(name, segment), *grades]


def _support(name: str, segment: str, part: ExchangeDefinition[Any]) -> list[str]:
    label = _label(name, segment)
    context = AdapterContext(IngestorSettings().config_of(name), system_clock(), random.randrange, Counters())
    # Opening the sides sends nothing, so they need no HTTP client.
    host: Any = object()
    ordering, recorded = part.live["tick"](context, host).ordering, _FACTS["recorded"].get(label, ())
    repair = {ConsecutiveIds: "by id", LocalNumbers: "from the recent ones"}[type(ordering)]
    served = {*part.live, *part.past}
    kinds = ["no" if kind not in served else "recorded" if kind in recorded else "stand-in" for kind in _SHOWN_KINDS]
    has_past = part.open_past is not None or part.past_side(context, host) is not None
    book = _FACTS["books"].get(label) or _FACTS["books"].get(name, "")
    if isinstance(ordering, LocalNumbers) and ordering.older is not None:
        has_past = True
        repair += ", or else by time"
    past = "yes" if has_past else "from its archive" if "tick" in part.past else "no"
    evidence = getattr(part.live["book"](context, host).ordering, "evidence", None) if "book" in part.live else None
    return [label, *kinds, repair, past, book, evidence or ""]


def _type_name(kind: pa.DataType) -> str:
    if pa.types.is_list(kind):
        return f"list of {_type_name(kind.value_type)}"
    return "timestamp" if pa.types.is_timestamp(kind) else str(kind).replace("decimal128", "decimal")
