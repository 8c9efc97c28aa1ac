"""Derivative tickers in files, such as ``timestamp,funding_timestamp,funding_rate,open_interest,mark_price``."""

from __future__ import annotations

import pyarrow as pa

from relay.model.kinds.form import CellType, ColumnRole, Columns, FileForm
from relay.model.kinds.storage import STORED_NUMBER
from relay.model.scaled import stored_number

__all__ = ["FORMS"]


def _to_table_columns(values: Columns) -> Columns:
    if "funding_rate" not in values:
        return values
    texts = values["funding_rate"]
    rates = pa.array([text and stored_number(text) for text in texts.to_pylist()], STORED_NUMBER)
    return values | {"funding_rate": rates, "funding_rate_text": texts}


FORMS = (
    FileForm(
        "derivative tickers",
        (
            ColumnRole("mark_price", CellType.NUMBER, "markpx", is_never_zero=True),
            ColumnRole("index_price", CellType.NUMBER, "indexpx", is_never_zero=True),
            ColumnRole("funding_rate", CellType.RATE, "fundingratetext fundingrate lastfundingrate"),
            ColumnRole("open_interest", CellType.NUMBER, "singleopeninterest", is_never_zero=True),
            ColumnRole("funding_interval_seconds", CellType.INTEGER),
            ColumnRole("funding_time_ns", CellType.TIME, "fundingtimestamp nextfundingtime"),
        ),
        marks="markprice markpx indexprice indexpx nextfundingtime",
        names=r"derivative_?ticker",
        folders=r"derivative_?tickers?",
        finish=_to_table_columns,
        silence_ns=60 * 10**9,
    ),
)
