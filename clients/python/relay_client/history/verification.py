"""Reads stored days page by page, and puts them before their witnesses."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property, partial

import numpy as np
import pyarrow as pa

from relay.errors import RetryableError
from relay.protocol.books.samples import best_levels
from relay.protocol.feed_limits import QUOTES_FROM_BOOKS
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import BOOK, KINDS, QUOTE, TICK
from relay.protocol.ranges import Range, intersect, subtract, union
from relay.protocol.v1 import request_pb2
from relay.tables.errors import unreadable_file
from relay.tables.read.quote_joins import QuoteJoin, QuoteSources, quotes_before
from relay.tables.rows.digests import Digest, has_digest
from relay.tables.storage.checked_reads import Protection
from relay.tables.verify.best_levels import BestLevels, sampled
from relay.tables.verify.candles import TradeMinutes
from relay.tables.verify.testimony import MINUTE_NS, Difference, Testimony
from relay.tables.verify.votes import Ballot, vote_on_clock, vote_on_spread, vote_on_trades, voters_of
from relay_client.common.flow import Flow, call, run
from relay_client.common.remote_tables import RemoteTables
from relay_client.connection.context import ClientContext
from relay_client.history.inventory import read_inventory
from relay_client.history.quoted_ticks import stored_quotes
from relay_client.history.record_pages import RecordPages
from relay_client.history.tick_flows import read_reports
from relay_client.values.verification import Verification, VerifiedDay

__all__ = ["verify"]

_DAY_NS = 1_440 * MINUTE_NS
_JOIN = QuoteJoin(with_quote=True, markouts={})


def verify(
    context: ClientContext, patterns: Sequence[str], span: Range, *, timeout_s: float | None
) -> Flow[Verification]:
    """Verify each day of a range in which a ticker has rows. A ticker or a pattern without any is unchecked."""
    reply = yield from context.located(timeout_s=timeout_s)
    days: dict[tuple[str, Range], set[str]] = {}
    for pattern in patterns:
        stored = yield from read_inventory(context, pattern, kind=None, since=None, timeout_s=timeout_s)
        found = [(one, day) for one in stored if one.kind in KINDS for day in _days(span, one.span)]
        for series, day in found:
            days.setdefault((series.ticker, day), set()).add(series.kind)
        if not found:
            days[pattern, span] = set()
    verification = Verification()
    for (ticker, day), kinds in sorted(days.items(), key=lambda one: (one[0][0], one[0][1].start_ns)):
        if not kinds:
            verification.append(VerifiedDay(ticker, TICK.name, day, 0, None, (Testimony("files", silence="no rows"),)))
        market = _MarketDay(context, reply, ticker, day, kinds, timeout_s)
        for kind in KINDS.values():
            if kind.name in kinds:
                verification.append((yield from call(partial(market.verified, kind))))
    return verification


def _days(span: Range, stored: Range) -> Iterator[Range]:
    """Yield the part of the span in each UTC day that the stored rows reach."""
    for both in intersect(span, [stored]):
        for start_ns in range(both.start_ns // _DAY_NS * _DAY_NS, both.end_ns, _DAY_NS):
            yield from intersect(span, [Range(start_ns, start_ns + _DAY_NS)])


class _MarketDay:
    """One market's day. Its methods block."""

    def __init__(
        self,
        context: ClientContext,
        reply: request_pb2.ProbeReply,
        ticker: str,
        span: Range,
        kinds: Iterable[str],
        timeout_s: float | None,
    ) -> None:
        self._context = context
        self._reply = reply
        self._ticker = ticker
        self._span = span
        self._kinds = frozenset(kinds)
        self._timeout_s = timeout_s

    def verified(self, kind: Kind) -> VerifiedDay:
        files = self._files(kind)
        try:
            rows, digest, said = self._read(kind)
        except RetryableError as error:
            if unreadable_file(error) is None:
                raise
            return VerifiedDay(self._ticker, kind.name, self._span, None, None, (files, _silent("rows", error)))
        return VerifiedDay(self._ticker, kind.name, self._span, rows, digest, (files, *said))

    def _read(self, kind: Kind) -> tuple[int, str | None, list[Testimony]]:
        """Return the count and the digest of the rows, and what all witnesses but the files say."""
        count = 0
        digest = Digest(kind.name) if has_digest(kind) else None
        minutes = TradeMinutes()
        clock = Ballot("clock", "time", is_independent=False)
        spread = Ballot("spread", "quote", is_independent=False)
        voters = []
        names = None if digest else ("time_ns", "received_ns", "fetched_from")
        for page in RecordPages(self._context, self._reply, kind).each(self._ticker, self._span, names):
            count += len(page)
            if digest:
                digest.add(kind, page)
            voting = voters_of(page)
            vote_on_clock(voting, clock)
            if kind is TICK:
                minutes.add(page)
                voters.append(voting.select(["time_ns", "price", "taker_buy"]))
            elif kind is QUOTE:
                vote_on_spread(voting, spread)
        said = [] if kind.no_feed else [clock.testimony(self._span, "both an exchange time and a time of receipt")]
        if kind is TICK:
            said += _heard("candles", partial(self._candles, minutes))
            said += _heard("quotes", partial(self._trades_by_quotes, voters))
        elif kind is QUOTE:
            said.append(spread.testimony(self._span, "both sides"))
            said.append(_of_the_book(self._book_by_quotes))
        elif kind is BOOK:
            said.append(self._book_by_quotes)
        return count, None if digest is None else str(digest), said

    def _files(self, kind: Kind) -> Testimony:
        with self._context.lake.reader(self._reply) as tables:
            if isinstance(tables, RemoteTables):
                silence = "the reader checks the files that it reads, and lists none"
                return Testimony("files", silence=silence, is_independent=False)
            files = tables.check_files(kind.name, self._ticker, within=self._span)
        unprotected = [one.span for one in files if one.protection is Protection.NONE]
        checked = tuple(subtract(self._span, unprotected)) if len(unprotected) < len(files) else ()
        differences = tuple(
            Difference(max(one.span.start_ns, self._span.start_ns), "file", one.location, one.problem)
            for one in files
            if one.problem
        )
        return Testimony("files", checked, differences, "" if checked else "no checksums", is_independent=False)

    def _candles(self, minutes: TradeMinutes) -> list[Testimony]:
        ticker = self._ticker
        report = run(read_reports(self._context, TICK, [ticker], self._span, timeout_s=self._timeout_s))[ticker]
        with self._context.lake.reader(self._reply) as tables:
            # In this order, because candles are stored before their coverage.
            covered = union(tables.coverage(ticker, 60, within=self._span))
            candles = tables.read_bars(ticker, 60, within=self._span)
        return [minutes.against(candles, covered=covered, proved=subtract(report.span, report.missing_ranges))]

    def _trades_by_quotes(self, voters: Sequence[pa.Table]) -> list[Testimony]:
        sides = Ballot("sides", "side", is_independent=True)
        prices = Ballot("prices", "price", is_independent=True)
        if self._kinds & {QUOTE.name, BOOK.name}:
            for trades in voters:
                vote_on_trades(_JOIN.apply(trades, self._sources), sides=sides, prices=prices)
        return [sides.testimony(self._span, "a side and a quote"), prices.testimony(self._span, "a quote")]

    @cached_property
    def _book_by_quotes(self) -> Testimony:
        if not self._kinds >= {QUOTE.name, BOOK.name}:
            return Testimony("quotes", silence="it needs both the book and the quotes")
        if self._ticker.rpartition(".")[2] in QUOTES_FROM_BOOKS:
            return Testimony("quotes", silence="this exchange's quotes are taken from its book")
        return _heard("quotes", self._compare_best_levels)[0]

    def _compare_best_levels(self) -> list[Testimony]:
        levels = BestLevels()
        pages = RecordPages(self._context, self._reply, BOOK)
        for heads in pages.each(self._ticker, self._span, ("time_ns", "kind")):
            is_update = np.isin(heads["kind"].to_numpy(), ("SNAPSHOT", "DELTA"))
            times = sampled(heads["time_ns"].to_numpy()[is_update])
            if len(times):
                book = best_levels(self._sources.books, times.tolist())
                levels.add(times, book, lambda at: quotes_before(at + 1, self._sources))
        return [levels.testimony(self._span)]

    @cached_property
    def _sources(self) -> QuoteSources:
        sources, proof = run(stored_quotes(self._context, self._ticker, _JOIN.quote_span(self._span), self._timeout_s))
        return sources(proof.proved)


def _heard(witness: str, ask: Callable[[], list[Testimony]]) -> list[Testimony]:
    """Ask a witness. A damaged file of its own only silences it."""
    try:
        return ask()
    except RetryableError as error:
        if unreadable_file(error) is None:
            raise
        return [_silent(witness, error)]


def _silent(witness: str, error: RetryableError) -> Testimony:
    return Testimony(witness, silence=f"the file {unreadable_file(error)} cannot be read")


def _of_the_book(said: Testimony) -> Testimony:
    """Return what the book says of the quotes, given what these say of it."""
    differences = tuple(replace(one, stored=one.witnessed, witnessed=one.stored) for one in said.differences)
    return replace(said, witness="book", differences=differences)
