"""Adds exchange times to stored quotes, and warns where ``time`` is the time of receipt instead."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, get_args

from relay.errors import SettingsError
from relay.model.kinds.registry import QUOTE
from relay.model.ranges import Range
from relay_client.common.arguments import check_choice
from relay_client.common.caller_warnings import warn_caller
from relay_client.common.flow import Flow, call
from relay_client.stored.lives import limit_report_to_lifetime
from relay_client.stored.record_pages import PAGE_ROWS, RecordPages
from relay_client.stored.stored_batches import StoredBatches
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.tick_flows import read_reports
from relay_client.ticker_lists import map_results

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.connection.context import ClientContext
    from relay_client.values.completeness import Completeness

__all__ = ["ClockWarning", "QuoteClock", "batches_with_quote_clock", "records_with_quote_clock"]

QuoteClock = Literal["exchange", "stored"]


class ClockWarning(UserWarning):
    """The ``time`` of some quotes is not on the clock of their market's trades."""


def records_with_quote_clock(
    context: ClientContext, reading: Flow[StoredRecords[Any]], clock: QuoteClock | None, limit: int | None
) -> Flow[StoredRecords[Any]]:
    """Read records, and apply the ``clock`` argument to the times of quotes. Other kinds are unchanged."""
    _check_clock(clock)
    found = yield from reading
    return (yield from map_results(found, lambda records: _apply_clock(context, records, clock, limit)))


def batches_with_quote_clock(
    context: ClientContext, reading: Flow[StoredBatches], clock: QuoteClock | None
) -> Flow[StoredBatches]:
    """Open batches, and apply the ``clock`` argument to the times of quotes. Warns at most once."""
    _check_clock(clock)
    batches = yield from reading
    ticker, _, kind = batches.topic.partition("|")
    if kind != QUOTE.name:
        if clock == "exchange":
            raise SettingsError(f'expected quotes for clock="exchange", got {batches.topic}; leave clock out')
        return batches
    from relay.tables.read.quote_times import with_exchange_times
    from relay_client.stored.quotes.exchange_times import QUOTE_COLUMNS, exchange_clock

    if clock == "exchange":
        batches = yield from _batches_by_exchange_time(context, ticker, batches.span, batches.completeness)
    else:
        estimates = exchange_clock(context, (yield from context.fetch_probe_reply(timeout_s=None)), ticker)
        batches = batches.mapped(partial(with_exchange_times, clock=estimates), QUOTE_COLUMNS)
    warning = ""

    def warn_once_about_clock(rows: pa.Table) -> pa.Table:
        nonlocal warning
        warning = warning or _warn_if_receipt_time(ticker, rows, clock)
        return rows

    return batches.mapped(warn_once_about_clock, QUOTE_COLUMNS)


def _check_clock(clock: QuoteClock | None) -> None:
    if clock is not None:
        check_choice("clock", clock, get_args(QuoteClock))


def _apply_clock(
    context: ClientContext, found: StoredRecords[Any], clock: QuoteClock | None, limit: int | None
) -> Flow[StoredRecords[Any]]:
    if found.kind is not QUOTE:
        return found
    from relay.tables.read.quote_times import with_exchange_times
    from relay_client.stored.quotes.exchange_times import exchange_clock

    if clock == "exchange":
        batches = yield from _batches_by_exchange_time(context, found.ticker, found.span, found.completeness)
        rows = yield from call(partial(_first_rows, batches, limit))
        found = replace(found, completeness=batches.completeness or found.completeness, _missing=batches.missing)
    else:
        estimates = exchange_clock(context, (yield from context.fetch_probe_reply(timeout_s=None)), found.ticker)
        rows = yield from call(partial(with_exchange_times, found.to_arrow(), estimates))
    notes = found.warning, _warn_if_receipt_time(found.ticker, rows, clock)
    return replace(found, _rows=rows, warning="; ".join(filter(None, notes)))


def _batches_by_exchange_time(
    context: ClientContext, ticker: str, span: Range, undated: Completeness | None
) -> Flow[StoredBatches]:
    """Open a range of quotes by exchange time, estimated where it is missing, as in a replay of several topics.

    Args:
        undated: the report on the clock of the stored rows, whose least grade is kept.
    """
    from relay.tables.read.quote_times import with_exchange_times
    from relay_client.stored.quotes.dated_rows import IS_ESTIMATED, DatedRows
    from relay_client.stored.quotes.exchange_times import QUOTE_COLUMNS, exchange_clock

    reply = yield from context.fetch_probe_reply(timeout_s=None)
    pages = RecordPages(context, reply, QUOTE)
    estimates = exchange_clock(context, reply, ticker)
    dating = yield from call(partial(DatedRows, pages, ticker, span, estimates, logs=False))
    report = (yield from read_reports(context, QUOTE, [ticker], dating.stored_span, timeout_s=None))[ticker]
    report = yield from limit_report_to_lifetime(context, report, QUOTE)
    if undated is not None:
        report = report.at_least(undated.least_grade)
    missing = yield from call(partial(dating.holes, report.missing_ranges))

    def read(left: Range) -> tuple[pa.Table, int]:
        rows, end_ns = pages.read(ticker, left, PAGE_ROWS, None)
        return dating.dated(with_exchange_times(rows, estimates)).drop_columns(IS_ESTIMATED), end_ns

    topic = f"{ticker}|{QUOTE.name}"
    return StoredBatches(
        topic, span, QUOTE_COLUMNS, tuple(missing), report, read, dating.read_span, report.grade_warning
    )


def _first_rows(batches: StoredBatches, limit: int | None) -> pa.Table:
    import pyarrow as pa

    parts = []
    for batch in batches:
        parts.append(batch)
        if limit is not None and sum(map(len, parts)) >= limit:
            break
    return pa.Table.from_batches(parts, batches.schema).slice(0, limit)


def _warn_if_receipt_time(ticker: str, rows: pa.Table, clock: QuoteClock | None) -> str:
    """Warn if ``time`` is a time of receipt that was not asked for. Return the text, which is otherwise empty."""
    from relay.tables.read.exchange_clock import is_undated

    text = f"the time of {ticker}'s quotes is that of receipt, so a join with trades or books can look ahead"
    if clock is None and is_undated(rows).any():
        text += '; clock="exchange" of quotes() and batches() gives one clock, and clock="stored" keeps this one'
    elif clock == "exchange" and rows["quote_clock"].null_count:
        text = f"where quote_clock is null, {text}; an estimate needs trades or a book of the same host"
    else:
        return ""
    warn_caller(text, ClockWarning)
    return text
