"""Derivative tickers in files, such as ``timestamp,funding_timestamp,funding_rate,open_interest,mark_price``."""

from __future__ import annotations

import pyarrow as pa

from relay.protocol.kinds.form import Cell, Columns, FileForm, Role
from relay.protocol.kinds.storage import STORED_NUMBER
from relay.protocol.scaled import stored_number

__all__ = ["FORMS"]


def _finish(values: Columns) -> Columns:
    if "funding_rate" not in values:
        return values
    texts = values["funding_rate"]
    rates = pa.array([text and stored_number(text) for text in texts.to_pylist()], STORED_NUMBER)
    return values | {"funding_rate": rates, "funding_rate_text": texts}


FORMS = (
    FileForm(
        "derivative tickers",
        (
            Role("mark_price", Cell.NUMBER, "markpx", is_never_zero=True),
            Role("index_price", Cell.NUMBER, "indexpx", is_never_zero=True),
            Role("funding_rate", Cell.RATE, "fundingratetext fundingrate lastfundingrate"),
            Role("open_interest", Cell.NUMBER, "singleopeninterest", is_never_zero=True),
            Role("funding_interval_seconds", Cell.INTEGER),
            Role("funding_time_ns", Cell.TIME, "fundingtimestamp nextfundingtime"),
        ),
        marks="markprice markpx indexprice indexpx nextfundingtime",
        names=r"derivative_?ticker",
        folders=r"derivative_?tickers?",
        finish=_finish,
        silence_ns=60 * 10**9,
    ),
)
