"""Shared code for simulated archives: the date ranges of files, zip packing, and a day's trades and books."""

from __future__ import annotations

import io
import zipfile
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from ingestors.released import add_aliases
from ingestors.simulation.answers import RefusedCall, RestRequest, RestResponse
from ingestors.simulation.plain_rest import TradeTexts, trade_texts
from ingestors.simulation.records import BookStep, MarketSource
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range

__all__ = ["ABSENT", "book_steps", "ended_day", "ended_month", "file_answer", "trades_of", "zipped"]

ABSENT = RestResponse(404, b"Not Found", content_type="text/plain")
_DETAILED_NS = 2 * MINUTE_NS
"""Book files have every update only this close to midnight, since a full day would take minutes to render.

Elsewhere, one message combines the updates of five minutes.
"""
_SUMMED_NS = 5 * MINUTE_NS
_TRADES_MAX = 100_000


def ended_day(text: str, call: RestRequest, market: MarketSource, *, ahead_ns: int = 0) -> Range:
    """Return the day in a file's name, in a time zone ``ahead_ns`` ahead of UTC. Refuse a day that has no file."""
    start = _parse_date(text, "%Y-%m-%d")
    return _published_range(start, start + timedelta(days=1), call, market, ahead_ns)


def ended_month(text: str, call: RestRequest, market: MarketSource, *, ahead_ns: int = 0) -> Range:
    """Return the month in a file's name, like :func:`ended_day`."""
    start = _parse_date(text, "%Y-%m")
    return _published_range(start, (start + timedelta(days=32)).replace(day=1), call, market, ahead_ns)


def _parse_date(text: str, form: str) -> datetime:
    try:
        return datetime.strptime(text, form).replace(tzinfo=UTC)
    except ValueError:
        raise RefusedCall(ABSENT) from None


def _published_range(start: datetime, end: datetime, call: RestRequest, market: MarketSource, ahead_ns: int) -> Range:
    span = Range(*(int(one.timestamp()) * SECOND_NS - ahead_ns for one in (start, end)))
    if not market.listing.listed_ns < span.end_ns <= call.now_ns:
        raise RefusedCall(ABSENT)
    return span


def trades_of(market: MarketSource, within: Range) -> list[TradeTexts]:
    """Return a range's trades. Answer 404 if there are so many that rendering would stall all feeds for minutes."""
    start = market.position_at(within.start_ns)
    end = market.position_at(within.end_ns)
    if end - start > _TRADES_MAX:
        raise RefusedCall(ABSENT)
    return [trade_texts(market.listing, one) for one in market.trades(start, end)]


def book_steps(market: MarketSource, within: Range, depth: int) -> Iterator[BookStep]:
    """Yield the book at a range's start, and then its changes up to and including the range's end."""
    book = market.book
    early_ns = within.start_ns + _DETAILED_NS
    late_ns = within.end_ns - _DETAILED_NS
    positions = {
        *range(book.position_at(within.start_ns), book.position_at(early_ns)),
        *map(book.position_at, range(early_ns, late_ns, _SUMMED_NS)),
        *range(book.position_at(late_ns), book.position_at(within.end_ns) + 1),
    }
    before = None
    for position in sorted(positions):
        state = book.state(position).best(depth)
        if before is None or before.decimals != state.decimals:
            yield state
        else:
            bids = _changed_levels(before.bids, state.bids)
            yield state._replace(bids=bids, asks=_changed_levels(before.asks, state.asks), is_snapshot=False)
        before = state


def _changed_levels(before: dict[int, int], after: dict[int, int]) -> dict[int, int]:
    return dict.fromkeys(before.keys() - after.keys(), 0) | dict(after.items() - before.items())


def zipped(name: str, content: bytes) -> bytes:
    """Return a zip file with one member. The same content gives the same bytes."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED, compresslevel=1)
    return packed.getvalue()


def file_answer(content: bytes) -> RestResponse:
    """Return an HTTP response that serves a file, with an ``ETag``."""
    return RestResponse(200, content, {"ETag": f'"{zlib.crc32(content)}"'}, content_type="application/octet-stream")


add_aliases(globals())
