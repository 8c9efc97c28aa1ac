"""All checks of one exchange. Those that do not need each other run at the same time."""

from __future__ import annotations

import asyncio
import random
from functools import partial

from ingestors.clock import Clock
from ingestors.doctor.capture import Capture, SocketCapture
from ingestors.doctor.findings import Findings, FindingStatus, ok, unknown, warning, wrong
from ingestors.doctor.history import HistoryChecks, check_clock_offset
from ingestors.doctor.listener import TrialSubscription
from ingestors.doctor.markets import check_ticker_names, unusual_markets
from ingestors.doctor.route import NetworkPath, handshake, judge_route, probe_network_path
from ingestors.doctor.stream import (
    check_book_snapshot,
    compare_with_native_parser,
    compare_with_recent_trades,
    compare_with_refetched_trades,
    judge_stream,
    new_fields,
)
from ingestors.engine.outcomes import CallOutcome, ExchangeError
from ingestors.engine.values import BARS, Fidelity, Listing, ListingStatus
from ingestors.exchanges.corrections import corrected_side, corrected_url, corrections_of_side
from ingestors.exchanges.definition import AdapterContext, BookSync, ConsecutiveIds, LiveSide, LocalNumbers
from ingestors.exchanges.exchange import Exchange, open_exchange
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.feeds.engine.values import BadMessage
from ingestors.feeds.markets import open_live
from ingestors.fetch.engine.values import BarsWanted
from ingestors.settings import IngestorSettings
from relay.model.kinds.feeds import feed_fault
from relay.model.kinds.registry import KINDS
from relay.model.periods import SECOND_NS, align_down_ns
from relay.model.ranges import Range
from relay.observability import Counters

__all__ = ["Examination"]

_CONTRACT_KINDS = ("derivative", "liquidation")
_UNUSUAL_SHARE = 10
"""Divides the listening time of the main, busy market to give the time for each additional, unusual market."""


class _ResponseRecorder:
    """Counts and keeps the answers of one host."""

    def __init__(self, name: str, capture: Capture, clock: Clock) -> None:
        self._name = name
        self._capture = capture
        self._clock = clock
        self.count = 0
        self.size_bytes = 0

    def take(self, url: str, body: bytes) -> None:
        self.count += 1
        self.size_bytes += len(body)
        self._capture.answered(self._name, url, body, self._clock.wall_ns())


class Examination:
    """Opens an exchange's adapters, and checks them with :meth:`run`.

    Args:
        main: when checking a segment, the examination of its exchange. Both use the same adapters, so that they share
            one rate limit.

    Raises:
        SettingsError: no adapter serves the name, or its settings do not fit together.
    """

    def __init__(
        self,
        name: str,
        settings: IngestorSettings,
        found: Findings,
        capture: Capture,
        clock: Clock,
        *,
        segment: str = "",
        main: Examination | None = None,
    ) -> None:
        self._name = name
        self._settings = settings
        self._found = found
        self._capture = capture
        self._clock = clock
        self._config = settings.config_of(name)
        self._definition = definition_of(name).of_segment(segment)
        self._counters = Counters()
        self._segment = segment
        self._whole: Exchange = (
            open_exchange(name, settings, clock=clock, jitter=random.randrange, counters=self._counters)
            if main is None
            else main._whole
        )
        self._exchange = self._whole.segments.get(segment, self._whole)
        context = AdapterContext(self._config, clock, random.randrange, self._counters)
        host = self._exchange.host
        sides = {kind: open_side(context, host) for kind, open_side in self._definition.live.items() if host}
        of_side = partial(corrections_of_side, settings.corrections, name, segment)
        self._corrections = {kind: of_side(kind, side) for kind, side in sides.items()}
        self._sides = {kind: corrected_side(side, self._corrections[kind]) for kind, side in sides.items()}
        gate = self._exchange.gate
        self._answers = _ResponseRecorder(name, capture, clock)
        if main is not None and gate is self._whole.gate:
            self._answers = main._answers
        elif gate is not None:
            gate.on_answer = self._answers.take
        host = self._exchange.host
        if host is not None and host.gate is not gate:
            host.gate.on_answer = _ResponseRecorder(name, capture, clock).take
        self._offset_ns = 0
        self._listing: Listing | None = None
        self._perpetual: Listing | None = None
        self._failure: CallOutcome | None = None
        self._route = NetworkPath("")
        self._traced_ns = (0, 0)

    async def run(self, listen_ns: int) -> None:
        """Run the checks."""
        found = self._found
        for name in ("REST route", *(f"{kind} route" for kind in self._sides), "clock", "markets"):
            found.add(name, unknown("not checked", "correct what is wrong first"))
        if corrections := dict.fromkeys(one.public_text for own in self._corrections.values() for one in own):
            found.add("corrections", warning("; ".join(corrections), "remove each one once a release includes it"))
        routes = (found.check(f"{kind} route", self._check_socket_route(kind)) for kind in self._sides)
        await asyncio.gather(self._run_rest_dependent_checks(listen_ns), *routes)

    async def close(self) -> None:
        """Close the adapters, those of the segments too."""
        await self._whole.close()

    async def _run_rest_dependent_checks(self, listen_ns: int) -> None:
        found = self._found
        await found.check("markets", self._markets())
        if (await found.check("REST route", self._check_rest_route())).state == "wrong":
            found.add("markets", unknown("not checked, nor is anything that needs it", "correct the REST route first"))
            return
        await found.check("clock", self._check_clock())
        if (listing := self._listing) is not None:
            streams = (
                self._check_stream(
                    kind, side, self._perpetual or listing if kind in _CONTRACT_KINDS else listing, listen_ns
                )
                for kind, side in self._sides.items()
            )
            listings = await self._exchange.markets.recent()
            if not self._segment or self._exchange.adapter is not self._whole.adapter:
                found.add("names", check_ticker_names(listings))
            own = (one for ticker, one in listings.items() if segment_of(ticker) == self._segment)
            unusual = unusual_markets(own, listing)
            await asyncio.gather(self._check_history(listing), *streams)
            if unusual:
                await found.check("unusual markets", self._check_unusual_markets(unusual, listen_ns // _UNUSUAL_SHARE))

    async def _check_unusual_markets(self, listings: list[Listing], listen_ns: int) -> FindingStatus:
        """Check the unusual markets. They may be quiet, so only refusals and unreadable answers are faults."""
        by_kind = (self._find_subscription_faults(kind, listings, listen_ns) for kind in self._sides)
        results = await asyncio.gather(self._find_candle_faults(listings), *by_kind)
        if faults := [fault for result in results for fault in result]:
            return wrong("; ".join(faults))
        return ok(f"{', '.join(str(one.ticker) for one in listings)}: nothing was refused or unreadable")

    async def _find_candle_faults(self, listings: list[Listing]) -> list[str]:
        adapter = self._exchange.adapter
        faults = []
        period = min((one for one in adapter.capabilities.native_periods if one >= 60), default=0)
        for listing in listings:
            if not period or BARS in dict(listing.unserved):
                continue
            end_ns = align_down_ns(self._clock.wall_ns() + self._offset_ns, period)
            wanted = BarsWanted(period, Range(end_ns - 10 * period * SECOND_NS, end_ns), 10)
            try:
                page = await adapter.fetch_bars_page(listing, wanted)
            except ExchangeError as error:
                faults.append(f"candles of {listing.ticker}: {error}")
            else:
                faults += [f"candles of {listing.ticker}: {row.reason}" for row in page.bad[:1]]
        return faults

    async def _find_subscription_faults(self, kind: str, listings: list[Listing], listen_ns: int) -> list[str]:
        faults = []
        for listing in listings:
            if kind in dict(listing.unserved) or feed_fault(str(listing.ticker), kind):
                continue
            trial = TrialSubscription(SocketCapture(self._socket_url(kind), self._name), self._clock)
            market = open_live(
                self._name,
                self._settings,
                self._whole,
                clock=self._clock,
                counters=self._counters,
                jitter=random.randrange,
                kind=kind,
                segment=self._segment,
                tap=trial.tap,
            )
            await trial.listen(market.connections, listing, duration_ns=listen_ns, may_be_quiet=True)
            fault = trial.fault or next((event.text for event in trial.events(BadMessage)), "")
            if fault or trial.confirmed_after_ns is None:
                faults.append(f"{kind} of {listing.ticker}: {fault or 'not acknowledged'}")
        return faults

    async def _markets(self) -> FindingStatus:
        started_ns = self._clock.monotonic_ns()
        try:
            listings = await self._exchange.markets.all()
        except ExchangeError as error:
            self._failure = error.outcome
            raise
        seconds = (self._clock.monotonic_ns() - started_ns) / SECOND_NS
        text = f"{len(listings)} markets, {self._answers.size_bytes / 1e6:.1f} MB in {seconds:.1f} s"
        text += f"; {listings.notice or 'none left out'}"
        active = {ticker: one for ticker, one in listings.items() if one.status is ListingStatus.ACTIVE}
        active = {ticker: one for ticker, one in active.items() if "tick" not in dict(one.unserved)}
        busy = f"{self._definition.busy_symbol}.{self._name}"
        perpetuals = [
            one
            for ticker, one in active.items()
            if one.ticker.settle and not one.expires_ns and segment_of(ticker) == self._segment
        ]
        self._perpetual = min(
            perpetuals, key=lambda one: (str(one.ticker) != busy, one.ticker.base != "BTC"), default=None
        )
        if busy in active:
            self._listing = active[busy]
            return ok(f"{text}; {busy} is there")
        if not active:
            return wrong(f"{text}; none of them is trading")
        own = [one for ticker, one in active.items() if segment_of(ticker) == self._segment]
        if not own:
            problem = f"{text}; none of them that these sockets serve is trading, so their feeds are not checked"
            return warning(problem, "check the exchange's URL")
        self._listing = min(own, key=lambda one: one.ticker.base != busy.partition("/")[0])
        return warning(f"{text}; {busy} is not trading, so {self._listing.ticker} is used", "check the exchange's URL")

    async def _check_rest_route(self) -> FindingStatus:
        gate = self._exchange.gate
        host = self._exchange.host
        before_ns = self._clock.wall_ns()
        if gate is not None and gate.url:
            self._route = await probe_network_path(gate.url, self._config.proxy_url)
        self._traced_ns = before_ns, self._clock.wall_ns()
        return judge_route(self._route, self._failure, fallback_reason=host.fallback_reason if host else "")

    async def _check_socket_route(self, kind: str) -> FindingStatus:
        side = self._sides[kind]
        url = self._socket_url(kind)
        proxy_url = self._config.proxy_url
        opening = handshake(
            url,
            headers=dict(side.headers or {}),
            proxy_url=proxy_url,
            setting=self._config.setting(side.url_setting),
            now_ns=self._clock.wall_ns(),
        )
        return judge_route(*await asyncio.gather(probe_network_path(url, proxy_url), opening))

    def _socket_url(self, kind: str) -> str:
        side = self._sides[kind]
        listings = () if self._listing is None else (self._listing,)
        url = self._config.url(side.url_setting).rstrip("/") + side.make_protocol().endpoint(listings)
        return corrected_url(self._corrections[kind], url)

    async def _check_clock(self) -> FindingStatus:
        answers = self._answers.count
        before_ns = self._clock.wall_ns()
        server_ns = await self._exchange.adapter.server_time_ns()
        after_ns = self._clock.wall_ns()
        if answers == self._answers.count:
            # The adapter has no time endpoint and has returned the local time, so use the Date header.
            if self._route.date_ns is None:
                return unknown("the exchange does not tell its time", "keep the clock synchronised by NTP")
            server_ns = self._route.date_ns
            (before_ns, after_ns) = self._traced_ns
        verdict = check_clock_offset(before_ns, server_ns, after_ns)
        self._offset_ns = 0 if verdict.state == "ok" else server_ns - after_ns
        return verdict

    async def _check_history(self, listing: Listing) -> None:
        found = self._found
        capabilities = self._exchange.adapter.capabilities
        checks = HistoryChecks(
            self._exchange, listing, now_ns=self._clock.wall_ns() + self._offset_ns, clock=self._clock
        )
        ids = next((side.ordering for side in self._sides.values() if isinstance(side.ordering, ConsecutiveIds)), None)
        await found.check("bars", checks.bars())
        if self._perpetual is not None:
            for kind in self._exchange.sources:
                if KINDS[kind].of_contracts:
                    await found.check(kind, checks.past(KINDS[kind], self._perpetual))
        for name, check in checks.archives(self._perpetual):
            await found.check(name, check())
        if ids is not None or capabilities.trades_by_time:
            await found.check("minute", checks.minute(ids.filler if ids else None))
        if capabilities.fidelity is Fidelity.LOWER:
            await found.check("periods", checks.periods())
        await asyncio.gather(found.check("oldest bar", checks.oldest()), found.check("statistics", checks.statistics()))

    async def _check_stream(self, kind: str, side: LiveSide, listing: Listing, listen_ns: int) -> None:
        trial = TrialSubscription(SocketCapture(self._socket_url(kind), self._name), self._clock)
        self._capture.add(self._name, trial.capture)
        opening = partial(open_live, clock=self._clock, counters=self._counters, jitter=random.randrange)

        async def listen() -> FindingStatus:
            market = opening(self._name, self._settings, self._whole, kind=kind, segment=self._segment, tap=trial.tap)
            await trial.listen(market.connections, listing, duration_ns=listen_ns)
            if fields := new_fields(trial, side):
                self._found.add(f"{kind} fields", ok(f"new, and not stored: {', '.join(fields)}"))
            return judge_stream(trial, side.ordering, offset_ns=self._offset_ns)

        async def compare_parsers() -> FindingStatus:
            return compare_with_native_parser(trial, side, listing)

        if isinstance(side.ordering, LocalNumbers):
            # Fetch the recent trades while the stream runs: REST returns only a few, and they must overlap the streamed
            # ones.
            recent = side.ordering.recent
            listening = asyncio.create_task(self._found.check(f"{kind} stream", listen()))

            async def compare_with_rest_trades() -> FindingStatus:
                await asyncio.wait([listening], timeout=listen_ns / SECOND_NS * 0.75)
                trades = await recent(listing)
                await listening
                return compare_with_recent_trades(trial, trades)

            await asyncio.gather(listening, self._found.check(f"{kind} refetch", compare_with_rest_trades()))
            return
        await self._found.check(f"{kind} stream", listen())
        if isinstance(side.ordering, BookSync) and side.ordering.fetch is not None:
            await self._found.check(f"{kind} snapshot", check_book_snapshot(side.ordering.fetch, listing))
        ids = side.ordering
        if isinstance(ids, ConsecutiveIds):
            await self._found.check(
                f"{kind} refetch", compare_with_refetched_trades(trial.trades(), ids.filler, listing, self._clock)
            )
            if side.native_parser[0]:
                await self._found.check(f"{kind} parsers", compare_parsers())
