"""Samples the stored quotes of one ticker or several, at the times at which books are sampled."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, get_args

from relay.errors import SettingsError
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import QUOTE
from relay.model.ranges import Range, intersect
from relay.protocol.codes import ErrorCode
from relay_client.common.arguments import check_choice, checked_ticker
from relay_client.common.flow import Flow, call
from relay_client.market_flows import has_simulated_rows
from relay_client.stored.books.results import QuoteSamples
from relay_client.stored.books.samples import SampleClock, missing_samples
from relay_client.stored.quotes.quoted_ticks import look_up_quotes_with_retry, open_quote_sources
from relay_client.stored.record_pages import RecordPages
from relay_client.stored.units import read_unit_text
from relay_client.stored.verdicts import warn_if_differing
from relay_client.ticker_lists import accept_multiple_tickers

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.read.quote_joins import QuoteSources
    from relay_client.connection.context import ClientContext

__all__ = ["read_quote_samples"]

_SAMPLES_MAX = 10_000_000


@accept_multiple_tickers
def read_quote_samples(
    context: ClientContext,
    ticker: str,
    kind: str,
    span: Range,
    times: Sequence[int],
    step_ns: int,
    *,
    clock: SampleClock,
    timeout_s: float | None,
) -> Flow[QuoteSamples]:
    """Read the last quote up to and including each time. A pattern matches the markets that have ``kind`` stored."""
    from relay.tables.read.quote_joins import QUOTE_REACH_NS

    check_choice("clock", clock, get_args(SampleClock))
    if len(times) > _SAMPLES_MAX:
        raise SettingsError(
            f"expected at most {_SAMPLES_MAX:,} samples, got {len(times):,}; read the range in parts",
            code=ErrorCode.TOO_MANY_ROWS,
        )
    ticker = checked_ticker(ticker)
    needed = Range(max(0, span.start_ns - QUOTE_REACH_NS), span.end_ns + QUOTE_REACH_NS)
    sources, proof = yield from open_quote_sources(context, ticker, needed, timeout_s)
    sample = partial(_sample_quote_rows, RecordPages(context, proof.reply, QUOTE), ticker, times, clock)
    rows = yield from call(partial(look_up_quotes_with_retry, sample, [(sources, proof)], needed))
    missing = yield from missing_samples(context, ticker, rows, span, step_ns)
    warning = yield from warn_if_differing(context, ticker, kind, span, timeout_s)
    if missing == (span,) and intersect(span, proof.proved):
        warning = f'quotes are stored, but none is known at these times by clock="{clock}"; try the other clock'
    is_simulated = yield from has_simulated_rows(context, ticker, timeout_s)
    unit = yield from read_unit_text(context, ticker, timeout_s=timeout_s)
    return QuoteSamples(ticker, span, missing, is_simulated, rows, unit, warning=warning)


def _sample_quote_rows(
    pages: RecordPages, ticker: str, wanted: Sequence[int], clock: SampleClock, sources: QuoteSources
) -> pa.Table:
    import numpy as np
    import pyarrow as pa

    from relay.model.kinds.storage import STORED_TIME
    from relay.tables.read.quote_joins import mid_prices, quotes_at
    from relay.tables.read.quote_times import CLOCK_COLUMNS, with_exchange_times

    times = np.array(wanted, np.int64)
    if clock == "receipt":
        quotes = sources.quotes.last_quotes_received_by(times, partial(pages.each, ticker))
    else:
        quotes = quotes_at(times, sources)
    is_valid = np.asarray(quotes["time_ns"].is_valid(), np.bool_)
    known = with_exchange_times(quotes.filter(is_valid), sources.clock)
    places = pa.array(is_valid.cumsum() - 1, mask=~is_valid)
    return pa.table(
        {
            "ticker": pa.repeat(ticker, len(times)),
            "time": pa.array(times // 1_000, STORED_TIME),
            "is_valid": is_valid,
            **{name: quotes[name] for name in QUOTE_NUMBERS},
            "mid": mid_prices(quotes["bid_price"], quotes["ask_price"]),
            "time_ns": times,
            **{name: known[name].take(places) for name in ("received_ns", *CLOCK_COLUMNS.names)},
        }
    )
