"""Fetches past trades: finds a range's ids, reads the archive's files, and pages through the API for the rest."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import aclosing, suppress
from functools import partial
from itertools import chain
from typing import NamedTuple

from ingestors.exchanges.archives import LONG_FETCH_REQUESTS, ArchiveError, ArchiveFile
from ingestors.exchanges.past.port import OUT_OF_REACH, Lack, PastPlan, PastTask, counted, with_unit
from ingestors.exchanges.past.trades import PastSide
from ingestors.feeds.engine.values import LiveTrade, TradeMark
from ingestors.fetch.engine.past_trades import TradeIdRangeCursor, trades_to_column_runs
from relay.errors import PeerError
from relay.model.id_series import SERIES_STEP, exchange_id, is_restart
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, subtract
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import market_pb2

__all__ = ["PAGED_TRADES_MAX", "TRADES_MAX", "TradesFetch"]

TRADES_MAX = 2_000_000_000
PAGED_TRADES_MAX = 100_000_000
"""The most trades that one request may page from the API, which can take over a day. ``TRADES_MAX`` includes files."""
_PAGE_TRADES = 1_000
_CALL_TRADES_MAX = 50 * _PAGE_TRADES
"""The most trades in one call. The retry policy counts failures per call, and a filler limits a call's pages."""
_STEPS_BACK_SECONDS = tuple(60 * 16**n for n in range(7))
"""How far before a range an earlier trade is looked for: a minute, a quarter of an hour, … up to thirty years."""


class _TradeRangePlan(NamedTuple):
    within: Range
    first: int
    last: int
    first_ns: int
    files: Sequence[ArchiveFile]
    quiet_until_ns: int
    is_start_proved: bool

    @property
    def trades(self) -> int:
        return max(0, self.last - self.first + 1)

    @property
    def paged(self) -> int:
        """The estimated number of this range's trades that are in no archive file, and must be paged from the API."""
        traded = Range(min(max(self.within.start_ns, self.first_ns), self.within.end_ns - 1), self.within.end_ns)
        rest = subtract(traded, [file.span for file in self.files])
        return self.trades * sum(r.end_ns - r.start_ns for r in rest) // (traded.end_ns - traded.start_ns)


class TradesFetch:
    """Plans and runs the fetch of past trades for one attempt."""

    def __init__(self, past: PastSide, task: PastTask) -> None:
        self._past = past
        self._task = task
        self._exchange = task.exchange
        self._listing = task.listing
        self._ask = task.ask
        self._source = past.source
        self._skipped = 0
        self._listed_ns = 0
        self._unserved_reason = ""
        self._restart_notice = ""

    async def plan(self, ranges: Sequence[Range]) -> PastPlan:
        """Find the ids of the ranges.

        Raises:
            PeerError: TOO_MANY_ROWS, REQUEST_CONFLICT, or the exchange failed.
        """
        pieces = await self._locate(ranges)
        cost = _describe_fetch_cost(self._exchange.name, pieces, self._past.advice)
        count = sum(piece.trades for piece in pieces)
        file_count = sum(len(piece.files) for piece in pieces)
        return PastPlan([piece.within for piece in pieces], count, cost, partial(self._run, pieces), file_count)

    async def _run(self, pieces: Sequence[_TradeRangePlan]) -> Lack | None:
        for piece in pieces:
            await self._fetch(piece)
        if self._restart_notice:
            # The trade ids restarted within the range, and only one side of the restart was fetched. Report the rest as
            # available now, so that a retry fetches it at once.
            return Lack(ErrorCode.NO_DATA, self._restart_notice, expected_ns=pieces[0].within.end_ns if pieces else 0)
        if self._skipped:
            return Lack(ErrorCode.NO_DATA, f"{self._exchange.name} did not send {self._skipped:,} of the trades")
        if self._unserved_reason:
            return Lack(ErrorCode.BEFORE_LISTING, self._unserved_reason)
        return None

    async def _locate(self, ranges: Sequence[Range]) -> list[_TradeRangePlan]:
        if self._task.trade is not None:
            await self._check_ids(self._task.trade)
        pieces = []
        for within in ranges:
            try:
                piece = await self._find_piece(within)
            except PeerError as error:
                # Skip a range that is too old for the API, since later ranges may still be served.
                if error.code not in OUT_OF_REACH or within == ranges[-1]:
                    raise
                self._unserved_reason = str(error)
                continue
            if self._restart_notice:
                # Fetch only this piece, because all trades of an attempt are stored as one series of ids.
                return [] if piece is None else [piece]
            if piece is not None:
                pieces.append(piece)
        return pieces

    async def _find_piece(self, within: Range) -> _TradeRangePlan | None:
        """Find the first and last trade id of a range.

        If the ids restart within it, use only one side of the restart.
        """
        now_ns = await self._ask(
            partial(self._exchange.server_time_ns, enough_ns=within.end_ns + self._settling_time_ns)
        )
        first = await self._first_trade_from(align_down_ns(within.start_ns, 1))
        after = first
        if first is not None and first[1] < within.end_ns:
            after = await self._first_trade_from(align_up_ns(within.end_ns, 1))
        if after is not None:
            later = after[0]
            last = later - 1
            quiet_ns = within.end_ns
        else:
            # No later trade exists yet, so the range ends with the newest trade, and is complete up to now minus the
            # API's lag.
            newest = await self._ask(partial(self._past.trades.newest, self._listing))
            if newest is None:
                return None
            later = last = newest
            quiet_ns = now_ns - self._settling_time_ns
        if first is not None and later < first[0]:
            side = await self._trim_range_at_id_restart(within, first)
            return None if side is None else await self._find_piece(side)
        is_proved = first is not None and await self._is_start_proved(within, first)
        return self._build_piece(within, first or (last, 0), last, now_ns, quiet_ns, is_proved=is_proved)

    async def _first_trade_from(self, time_ns: int) -> TradeMark | None:
        found: TradeMark | None = await self._ask(partial(self._past.trades.first_at, self._listing, time_ns))
        return found

    async def _trim_range_at_id_restart(self, within: Range, first: TradeMark) -> Range | None:
        """Bisect for the second in which the ids restart. Return the range before it if it has trades, else that after.

        The earlier side is fetched first, because series of ids are numbered in order.
        """
        old_ns = align_down_ns(first[1], 1)
        new_ns = align_up_ns(within.end_ns, 1)
        while new_ns - old_ns > SECOND_NS:
            middle_ns = align_down_ns((old_ns + new_ns) // 2, 1)
            found = await self._first_trade_from(middle_ns)
            if found is not None and found[0] >= first[0]:
                old_ns = middle_ns
            else:
                new_ns = middle_ns
        self._restart_notice = f"{self._exchange.name}'s trade ids start again after {format_ns(old_ns)}"
        if first[1] < old_ns:
            self._restart_notice += "; fetch again for the trades after that"
            return Range(within.start_ns, old_ns)
        return Range(new_ns, within.end_ns) if new_ns < within.end_ns else None

    async def _is_start_proved(self, within: Range, first: TradeMark) -> bool:
        """Return whether ``first`` is certainly the range's first trade. The exchange may have dropped older ones."""
        if self._task.is_estimate or first[1] < within.start_ns:
            return True
        if first[0] <= 1:
            # An id of 0 or 1 marks the market's first trade. The ticker may have had an earlier listing with its own
            # ids, but only the tables can show that.
            self._listed_ns = first[1]
            return True
        earlier = await self._earlier_trade(align_down_ns(within.start_ns, 1))
        if earlier is None:
            self._unserved_reason = f"{self._exchange.name} serves no trades from before {format_ns(first[1])}"
            return False
        if first[1] < within.end_ns or earlier[0] == first[0] - 1:
            return True
        # A whole range is recorded as empty only if the trades on either side of it have consecutive ids.
        return bool(await self._ask(partial(self._serves_trade_before, first[0] - 1, earlier[1], within.start_ns)))

    async def _earlier_trade(self, time_ns: int) -> TradeMark | None:
        for seconds in _STEPS_BACK_SECONDS:
            since_ns = max(0, time_ns - seconds * SECOND_NS)
            try:
                found = await self._first_trade_from(since_ns)
            except PeerError as error:
                if error.code not in OUT_OF_REACH:
                    raise
                return None
            if found is not None and found[1] < time_ns:
                return found
        return None

    async def _serves_trade_before(self, number: int, after_ns: int, before_ns: int) -> bool:
        pages = self._past.trades.fill(self._listing, first=number, last=number, after_time_ns=after_ns)
        return any([trade.time_ns < before_ns async for page in pages for trade in page])

    def _check_same_series(self, piece: _TradeRangePlan, page: Sequence[LiveTrade]) -> None:
        """Raise if the first fetched trade has the expected id, but a later time than that id had during planning.

        After an id restart, an exchange may find old ids by time, yet send the new trades for those ids.
        """
        if not (page and piece.first_ns) or page[0].number != piece.first:
            return
        if is_restart((piece.first, piece.first_ns), (piece.first, page[0].time_ns)):
            raise PeerError(
                f"expected {self._exchange.name}'s trade {piece.first} of {format_ns(piece.first_ns)}, got one of "
                f"{format_ns(page[0].time_ns)}: its ids have started again, and it no longer serves the old trades. "
                "Fetch only the time after the restart, or load the old trades with `relay import`",
                code=ErrorCode.REQUEST_CONFLICT,
            )

    @property
    def _settling_time_ns(self) -> int:
        return self._exchange.settling.trades_seconds * SECOND_NS

    def _build_piece(
        self, within: Range, mark: TradeMark, last: int, now_ns: int, quiet_ns: int, *, is_proved: bool
    ) -> _TradeRangePlan:
        first, first_ns = mark
        archive = self._past.archive
        traded = Range(min(max(within.start_ns, align_down_ns(first_ns, 86_400)), within.end_ns), within.end_ns)
        is_long = last - first > 3 * _PAGE_TRADES
        files = archive.trade_files(self._listing, traded, now_ns=now_ns) if archive and is_long else ()
        return _TradeRangePlan(within, first, last, first_ns, files, quiet_ns, is_proved)

    async def _check_ids(self, stored: market_pb2.TradeReference) -> None:
        """Check that the ids fit a stored trade. Single and aggregated trades have different ids and must not mix."""
        first_at = partial(self._past.trades.first_at, self._listing)
        second_ns = align_down_ns(stored.timestamp, 1)
        try:
            first = await self._ask(partial(first_at, second_ns - SECOND_NS))
        except PeerError as error:
            if error.code not in OUT_OF_REACH:
                raise
            # The stored trade is too old to compare with, but the wanted ones may still be served.
            return
        after = await self._ask(partial(first_at, second_ns + 2 * SECOND_NS))
        if first is None:
            return
        number = exchange_id(stored.number) if first[0] < SERIES_STEP else stored.number
        if first[0] <= number and (after is None or number < after[0] or after[0] < first[0]):
            return
        if first[1] > stored.timestamp and (first[0] <= 1 or await self._earlier_trade(second_ns) is None):
            # The exchange has dropped that time, so there is nothing to compare with.
            return
        raise PeerError(
            f"the stored trade {stored.number} of {format_ns(stored.timestamp)} has another kind of id than "
            f"{self._exchange.name}'s trades of that time, which begin at {first[0]}; aggregated and single trades "
            "never mix. Set the ingestor's stream to the stored kind, or remove them with `relay data delete`",
            code=ErrorCode.REQUEST_CONFLICT,
        )

    async def _fetch(self, piece: _TradeRangePlan) -> None:
        walk = TradeIdRangeCursor(
            piece.within,
            piece.first,
            piece.last,
            quiet_until_ns=piece.quiet_until_ns,
            is_start_proved=piece.is_start_proved,
        )
        walk.next_ns = piece.first_ns
        for file in piece.files:
            await self._read(piece, walk, file)
        await self._fetch_ids_from_api(piece, walk, walk.last)
        await self._emit(walk.finish(), self._source)
        self._skipped += walk.skipped

    async def _read(self, piece: _TradeRangePlan, walk: TradeIdRangeCursor, file: ArchiveFile) -> None:
        if walk.is_done or self._past.archive is None:
            return
        with suppress(ArchiveError):
            async with aclosing(self._past.archive.trades(self._listing, file)) as runs:
                async for run in runs:
                    if not file.span.start_ns <= run.times.min() <= run.times.max() < file.span.end_ns:
                        continue
                    await self._fetch_ids_from_api(piece, walk, run.first - 1)
                    for record in chain(walk.shared_ids(run), walk.take(run)):
                        await self._emit(record, self._past.archive.source)
                    if walk.next > walk.last:
                        break
            return
        for part in file.parts:
            if part.span.end_ns > walk.next_ns:
                await self._read(piece, walk, part)

    async def _fetch_ids_from_api(self, piece: _TradeRangePlan, walk: TradeIdRangeCursor, last: int) -> None:
        """Fetch the wanted ids up to ``last`` from the API."""

        async def fill(until: int) -> None:
            if walk.next > until:
                return
            pages = self._past.trades.fill(self._listing, first=walk.next, last=until, after_time_ns=walk.next_ns)
            async for page in pages:
                self._check_same_series(piece, page)
                for record in (record for run in trades_to_column_runs(page) for record in walk.take(run)):
                    await self._emit(record, self._past.source)

        while walk.next <= min(last, walk.last):
            until = min(last, walk.last, walk.next + _CALL_TRADES_MAX - 1)
            await self._ask(partial(fill, until))
            walk.skip_to(min(until, walk.last) + 1)

    async def _emit(self, record: market_pb2.PastRows, source: str) -> None:
        self._source = source
        record.source = source
        record.listed_at = self._listed_ns
        await self._task.emit(with_unit(record, self._listing))


def _describe_fetch_cost(exchange: str, pieces: Sequence[_TradeRangePlan], advice: str) -> str:
    """Describe the cost of a fetch, adding ``advice`` if it is long.

    Raises:
        PeerError: TOO_MANY_ROWS.
    """
    count = sum(piece.trades for piece in pieces)
    paged = sum(piece.paged for piece in pieces)
    ending = f"; {advice}" if advice and count >= LONG_FETCH_REQUESTS * _PAGE_TRADES else ""
    for found, limit in ((count, TRADES_MAX), (paged, PAGED_TRADES_MAX)):
        if found > limit:
            text = f"expected at most {limit:,} trades from {exchange} in a request, got a range of {found:,}"
            raise PeerError(f"{text}; ask for a shorter range{ending}", code=ErrorCode.TOO_MANY_ROWS)
    means = []
    if files := sum(len(piece.files) for piece in pieces):
        means.append(counted(files, "archive file"))
    if requests := -(-paged // _PAGE_TRADES):
        means.append(f"about {counted(requests, 'request')}")
    return f"{count:,} trades from {exchange}" + (f", in {' and '.join(means)}" if means else "") + ending
