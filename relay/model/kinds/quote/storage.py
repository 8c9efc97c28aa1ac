"""``market.quotes``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa

from relay.model.kinds.quote import KIND
from relay.model.kinds.quote.value import QUOTE_NUMBERS, Quote
from relay.model.kinds.storage import STORED_NUMBER, series, stored_numbers
from relay.model.message_columns import MessageColumns
from relay.model.scaled import decimals_needed, to_scaled
from relay.protocol.v1 import book_pb2

__all__ = ["STORAGE"]


def _to_row(message: book_pb2.Quote) -> dict[str, Any]:
    quote = Quote(KIND, message)
    return {name: getattr(quote, name) for name in (*QUOTE_NUMBERS, "sequence")}


def _to_columns(quotes: MessageColumns) -> dict[str, Any]:
    columns: dict[str, Any] = {"sequence": pa.array(quotes.numbers("sequence"), mask=~quotes.has("sequence"))}
    price_decimals = quotes.numbers("price_decimals")
    amount_decimals = quotes.numbers("amount_decimals")
    for side in ("bid", "ask"):
        prices = quotes.numbers(f"{side}_price")
        amounts = quotes.numbers(f"{side}_amount")
        if min(prices.min(), amounts.min()) < 0:
            raise ValueError("expected no price or amount below zero")
        columns[f"{side}_price"] = stored_numbers(prices, price_decimals, amounts == 0)
        columns[f"{side}_amount"] = stored_numbers(amounts, amount_decimals, amounts == 0)
    return columns


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    fields = {"sequence": row["sequence"]}
    for what in ("price", "amount"):
        numbers = {name: row[name] for name in (f"bid_{what}", f"ask_{what}") if row[name] is not None}
        decimals = fields[f"{what}_decimals"] = decimals_needed(numbers.values())
        fields |= {name: to_scaled(number, decimals) for name, number in numbers.items()}
    return fields


STORAGE = series(
    "quotes",
    [*(pa.field(name, STORED_NUMBER) for name in QUOTE_NUMBERS), pa.field("sequence", pa.int64())],
    to_row=_to_row,
    to_fields=_to_fields,
    to_columns=_to_columns,
)
