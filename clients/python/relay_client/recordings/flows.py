"""The requests and reads behind ``client.recordings`` (spec 0031)."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from relay.errors import AccessError, PeerError, SettingsError
from relay.model.graded_time import GradeTotals
from relay.model.kinds.registry import KINDS, TICK
from relay.model.periods import DAY_NS, SECOND_NS, align_down_ns, align_up_ns, format_period
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import BARS, STARTING_NS, checked_recording
from relay.protocol.v1 import recording_pb2
from relay.protocol.v1.recording_pb2 import RecordingReply, RecordingRequest
from relay_client.common.arguments import checked_kind, checked_pattern, checked_period, flag, items
from relay_client.common.flow import Flow
from relay_client.common.times import TimeLike, parse_time_ns
from relay_client.connection.context import ClientContext, unexpected_reply_error, wait_for_reply
from relay_client.events.link import resolve_user
from relay_client.market_flows import check_tickers, find_symbols
from relay_client.recordings.grades import RecordingQuality, late_checks_notice
from relay_client.ticker_lists import expand_tickers
from relay_client.values.recording import Recording

if TYPE_CHECKING:
    from relay.tables.port import StoredSeries
    from relay_client.common.lake import Tables

__all__ = ["Names", "Periods", "add", "add_listed", "completeness", "find", "preview", "quality", "remove"]

Names = str | Iterable[str]
Periods = str | int | Iterable[str | int]
_MARKETS_MAX = 10_000
_RECENT_NS = DAY_NS
_STARTING_NS = STARTING_NS + 1_000
"""The time allowed for a recording to start, plus a microsecond because ``added_at`` is rounded down to one."""
_STORAGE_LAG_NS = 30 * SECOND_NS
"""The most recent time that completeness ignores, since its records may not be stored yet."""
_FETCH_LAG_NS = 1_800 * SECOND_NS
"""The most recent time that completeness ignores for fetched data.

New bars are fetched every 15 minutes, and are covered only once the exchange can no longer change them.
"""


class _Recorded(NamedTuple):
    """What a recording has stored of one data kind or period, and the time by which it is judged."""

    tickers: list[str]
    stored: list[StoredSeries]
    start_ns: int
    end_ns: int


def add(
    context: ClientContext,
    ticker: str,
    *,
    kinds: Names,
    bars: Periods,
    since: TimeLike | None,
    standby: bool,
    notify_user: str | None,
    timeout_s: float | None,
) -> Flow[Recording]:
    """Add a recording after checking that it names a listed market."""
    context.session.check_usable()
    entry = _recording_message(
        ticker, kinds, bars, since, standby=standby, notify_user=resolve_user(context, notify_user)
    )
    yield from _check_listed(context, entry, timeout_s)
    return (yield from _send_addition(context, entry, timeout_s))


def add_listed(
    context: ClientContext,
    ticker: str,
    *,
    kinds: Names,
    bars: Periods,
    since: TimeLike | None,
    standby: bool,
    dry_run: bool,
    timeout_s: float | None,
) -> Flow[Recording]:
    """Add or preview the recording of a market that the caller has taken from the market list."""
    entry = _recording_message(ticker, kinds, bars, since, standby=standby, notify_user=resolve_user(context, None))
    if dry_run:
        return Recording.of(recording_pb2.RecordingState(recording=entry, tickers=[ticker]))
    return (yield from _send_addition(context, entry, timeout_s))


def preview(
    context: ClientContext,
    ticker: str,
    *,
    kinds: Names,
    bars: Periods,
    since: TimeLike | None,
    standby: bool,
    timeout_s: float | None,
) -> Flow[Recording]:
    """Check a recording as :func:`add` does, and return it with the markets that it would match. Nothing is added."""
    context.session.check_usable()
    entry = _recording_message(ticker, kinds, bars, since, standby=standby, notify_user="")
    yield from _check_listed(context, entry, timeout_s)
    tickers = yield from expand_tickers(context, entry.name, timeout_s=timeout_s)
    return Recording.of(recording_pb2.RecordingState(recording=entry, tickers=tickers))


def remove(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[bool]:
    """Remove a recording; return whether it existed."""
    context.session.check_usable()
    entry = recording_pb2.Recording(name=checked_pattern(ticker))
    reply = yield from _send_recording_request(
        context, RecordingRequest(action=RecordingRequest.REMOVE, recording=entry), timeout_s
    )
    return bool(reply.states)


def find(context: ClientContext, *, timeout_s: float | None) -> Flow[list[Recording]]:
    """Return all recordings, reading the list page by page."""
    context.session.check_usable()
    found: list[Recording] = []
    while True:
        reply = yield from _send_recording_request(context, RecordingRequest(offset=len(found)), timeout_s)
        found += map(Recording.of, reply.states)
        if not (reply.next_offset and reply.states):
            return found


def completeness(context: ClientContext, entry: Recording, *, timeout_s: float | None) -> Flow[dict[str, float | None]]:
    """Return the share of a recording's time that is known to be stored, for each kind and period."""
    found = yield from _read_recorded(context, entry, with_grades=False, now_ns=time.time_ns(), timeout_s=timeout_s)
    return {name: _covered_share(*one) for name, one in found.items()}


def quality(context: ClientContext, entry: Recording, *, timeout_s: float | None) -> Flow[RecordingQuality]:
    """Return a recording's completeness with the grades of its data kinds, from one read."""
    now_ns = time.time_ns()
    found = yield from _read_recorded(context, entry, with_grades=True, now_ns=now_ns, timeout_s=timeout_s)
    grades = {}
    for kind in entry.kinds:
        recorded = found[kind]
        judged = Range(recorded.start_ns, max(recorded.start_ns, recorded.end_ns))
        grades[kind] = GradeTotals.of(one.grades.inside(judged) for one in recorded.stored)
    notice = ""
    if TICK.name in found:
        added_ns = parse_time_ns(entry.added_at_of(TICK.name))
        notice = late_checks_notice(found[TICK.name].stored, added_ns=added_ns, now_ns=now_ns)
    return RecordingQuality({name: _covered_share(*one) for name, one in found.items()}, grades, notice)


def _read_recorded(
    context: ClientContext, entry: Recording, *, with_grades: bool, now_ns: int, timeout_s: float | None
) -> Flow[dict[str, _Recorded]]:
    if not isinstance(entry, Recording):
        raise SettingsError(f"expected a Recording of recordings.list(), got {type(entry).__name__}")

    def read(tables: Tables) -> dict[str, tuple[list[StoredSeries], int, int]]:
        found = {}
        for kind in entry.kinds:
            start_ns = max(parse_time_ns(entry.added_at_of(kind)) + _STARTING_NS, now_ns - _RECENT_NS)
            if (since := entry.since_of(kind)) is not None:
                start_ns = parse_time_ns(since)
            lag_ns = _FETCH_LAG_NS if kind in KINDS and KINDS[kind].no_feed else _STORAGE_LAG_NS
            found[kind] = (
                list(tables.inventory(entry.name, kind=kind, since_ns=_midnight_ns(start_ns), with_grades=with_grades)),
                start_ns,
                now_ns - lag_ns,
            )
        first_ns = parse_time_ns(min(entry.since or entry.added_at, entry.added_at))
        bars = tables.inventory(entry.name, kind=BARS, since_ns=_midnight_ns(first_ns)) if entry.periods else []
        for period in entry.periods:
            since_ns = parse_time_ns(entry.since_of(BARS, period) or entry.added_at_of(BARS, period))
            stored = [one for one in bars if one.period_seconds == period]
            bounds = align_up_ns(since_ns, period), align_down_ns(now_ns - _FETCH_LAG_NS, period)
            found[f"{BARS}:{format_period(period)}"] = stored, *bounds
        return found

    skipped: set[tuple[str, str]] = set()
    if "*" in entry.name:
        # A key restricted to some tickers may not list markets. Kinds that the exchange does not serve are then
        # reported as missing.
        with suppress(AccessError):
            skipped = yield from context.read(partial(_unserved_kinds, entry.tickers), timeout_s=timeout_s)
    recorded = {}
    for name, (stored, start_ns, end_ns) in (yield from context.read(read, timeout_s=timeout_s)).items():
        kind = name.partition(":")[0]
        tickers = [ticker for ticker in entry.tickers if (ticker, kind) not in skipped]
        wanted = set(tickers)
        recorded[name] = _Recorded(tickers, [one for one in stored if one.ticker in wanted], start_ns, end_ns)
    return recorded


def _recording_message(
    ticker: str, kinds: Names, bars: Periods, since: TimeLike | None, *, standby: bool, notify_user: str
) -> recording_pb2.Recording:
    entry = recording_pb2.Recording(
        name=checked_pattern(ticker),
        kinds=[checked_kind(kind).name for kind in _as_list("kinds", kinds)],
        periods=map(checked_period, _as_list("bars", bars)),
        since=0 if since is None else parse_time_ns(since, what="since"),
        notify_user=notify_user,
        standby=flag("standby", standby),
    )
    try:
        return checked_recording(entry, now_ns=time.time_ns())
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def _unserved_kinds(tickers: Sequence[str], tables: Tables) -> set[tuple[str, str]]:
    """Return the tickers and kinds that a pattern skips, because the exchange does not serve them."""
    exchanges = {ticker.rpartition(".")[2] for ticker in tickers}
    markets = (market for name in exchanges for market in tables.markets(exchange=name, limit=_MARKETS_MAX)[0])
    return {(market.market_id, one.kind) for market in markets for one in market.unserved}


def _midnight_ns(time_ns: int) -> int:
    """Round down to the start of the UTC day, from which the inventory can be computed without reading rows."""
    return align_down_ns(time_ns, 86_400)


def _covered_share(tickers: Sequence[str], stored: Iterable[StoredSeries], start_ns: int, end_ns: int) -> float | None:
    from relay.model.range_array import RangeArray

    if end_ns <= start_ns or not tickers:
        return None
    parts = (RangeArray.of(one.covered).inside(Range(start_ns, end_ns)) for one in stored)
    return sum(part.length_ns for part in parts) / (len(set(tickers)) * (end_ns - start_ns))


def _check_listed(context: ClientContext, entry: recording_pb2.Recording, timeout_s: float | None) -> Flow[None]:
    name = entry.name
    if "*" not in name:
        kinds = [*entry.kinds, "ohlc"] if entry.periods else list(entry.kinds)
        yield from check_tickers(context, [name], kinds={name: kinds}, timeout_s=timeout_s)
        return
    _, dot, exchange = name.rpartition(".")
    if dot and "*" not in exchange:
        # Search by the pattern's longest part without a wildcard, because a reply holds at most 10,000 markets.
        part = max(name.removesuffix(f".{exchange}").split("*"), key=len)
        markets = yield from find_symbols(
            context,
            ticker="",
            exchange=exchange,
            text=part,
            refresh=False,
            contracts=":" in name,
            limit=10_000,
            timeout_s=timeout_s,
        )
        if not any(fnmatchcase(market.ticker, name) for market in markets):
            hint = "" if ":" in name else f"; a pattern for contracts has a colon, as in '*:*.{exchange}'"
            raise markets.error or PeerError(
                f"no market matches {name}; look the tickers up with symbols() or `relay symbols`{hint}",
                code=ErrorCode.UNKNOWN_SYMBOL,
            )


def _as_list(name: str, value: object) -> list[object]:
    return [value] if isinstance(value, str | int) else items(name, value)


def _send_addition(context: ClientContext, entry: recording_pb2.Recording, timeout_s: float | None) -> Flow[Recording]:
    request = RecordingRequest(action=RecordingRequest.ADD, recording=entry)
    reply = yield from _send_recording_request(context, request, timeout_s)
    if entry.standby and not reply.states[0].recording.standby:
        raise PeerError(f"{entry.name} is recorded without a standby, which needs a relay of 0.4.0 or later")
    return Recording.of(reply.states[0])


def _send_recording_request(
    context: ClientContext, request: RecordingRequest, timeout_s: float | None
) -> Flow[RecordingReply]:
    answer = yield from wait_for_reply(context.ask(request, timeout_s), context.session)
    if not isinstance(answer, RecordingReply):
        raise unexpected_reply_error(answer)
    return answer
