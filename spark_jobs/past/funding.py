"""A record of fetched settlements → rows of ``market.funding`` and ``market.spans``. No I/O."""

from __future__ import annotations

from typing import Any, NamedTuple

import pyarrow as pa

from relay.protocol.evidence import Span, SpanSource
from relay.protocol.kinds.funding.value import settlement_number
from relay.protocol.kinds.registry import FUNDING
from relay.protocol.times import TIME_NS_MAX, TIME_NS_MIN
from relay.protocol.v1.contract_pb2 import PastFunding
from relay.tables.spans import span_row
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import check_ticker

__all__ = ["Settlements", "read_funding"]


class Settlements(NamedTuple):
    """What a valid record adds."""

    rows: pa.Table
    spans: list[dict[str, Any]]
    fetched_ns: int


def read_funding(record: RawRecord, message: PastFunding) -> Settlements:
    """Check a record and return its rows.

    Raises:
        ValueError, PeerError: what is wrong with it.
    """
    check_ticker(message.ticker, record.key or b"")
    times = [
        *(one.timestamp for one in message.settlements),
        *(n for one in message.covered for n in (one.start, one.end - 1)),
    ]
    if not all(TIME_NS_MIN <= time_ns <= message.fetched_at < TIME_NS_MAX for time_ns in times):
        raise ValueError("expected times from 1985 until the fetch")
    for one in message.settlements:
        number = settlement_number(one.timestamp)
        is_second = one.is_special and one.number == number + 1
        one.ticker = message.ticker
        one.received_at = message.fetched_at
        one.number = number + 1 if is_second else number
    count = len(message.settlements)
    rows = FUNDING.storage.series_table(list(message.settlements), [record.partition] * count, [record.offset] * count)
    spans = [
        span_row(
            message.ticker,
            Span(one.start, one.end),
            source=SpanSource.FETCH,
            origin=f"{message.origin}/{index}",
            kind=FUNDING.name,
        )
        for index, one in enumerate(message.covered)
    ]
    return Settlements(rows, spans, message.fetched_at)
