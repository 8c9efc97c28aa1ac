"""One exchange as jobs see it: its adapter, its market list, and the latest known time of its clock."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

import httpx

from ingestors.clock import Clock
from ingestors.engine.budget import BudgetLimits, Jitter
from ingestors.engine.markets.names import StoredName
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, PastSide, RestSide
from ingestors.exchanges.host_gate import HostGate
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.market_list import MarketList
from ingestors.exchanges.past.port import PastSource
from ingestors.exchanges.port import ExchangeAdapter
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.exchanges.settings import ExchangeConfig
from ingestors.feeds.engine.connections.address import AddressBudget
from relay.model.kinds.registry import TICK
from relay.model.settling import SettlingTimes
from relay.observability import Counters
from relay.protocol.v1.work_pb2 import DataRequest

__all__ = ["Exchange", "open_exchange"]


class _Settings(Protocol):
    def config_of(self, exchange: str) -> ExchangeConfig[Any]: ...


class Exchange:
    """An exchange's adapter, and the state that all jobs of that exchange share.

    Args:
        host: the exchange's HTTP client; None if the adapter has its own.
        settling: overrides the exchange's default settling times.
        gate: the host's rate limiter, to which the broker's limits are applied.
        past: the source of past trades, including the archive.
    """

    def __init__(
        self,
        adapter: ExchangeAdapter,
        *,
        host: HostClient | None,
        clock: Clock,
        settling: SettlingTimes | None = None,
        gate: HostGate | None = None,
        past: PastSide | None = None,
    ) -> None:
        self.past = past
        self.sources: dict[str, list[PastSource]] = {} if past is None else {TICK.name: [past]}
        """The sources of past rows by data kind, cheapest first."""
        self.unlisted_sources: dict[str, Sequence[PastSource]] = {}
        """Further sources of past rows by data kind, used only for markets that are no longer listed."""
        self.settling = settling or definition_of(adapter.capabilities.exchange).settling
        self.adapter = adapter
        self.host = host
        self.gate = gate
        self.markets = MarketList(adapter.markets, clock=clock)
        self.segments: dict[str, Exchange] = {}
        self.addresses: dict[str, AddressBudget] = {}
        """The budgets by socket host, which the connections of all kinds and segments share."""
        self.is_listed = True
        self.timeouts = 0
        """How often this exchange or segment has timed out in ``fetch_from_all_segments``."""
        self._server_ns = 0

    def of(self, ticker: str) -> Exchange:
        """Return the segment that serves a ticker."""
        return self.segments.get(segment_of(ticker), self) if self.segments else self

    def learn_from(self, request: DataRequest) -> None:
        """Record the mapping from stored tickers to native symbols that a job's request carries."""
        self.add_stored_names([StoredName(one.ticker, one.native_symbol, one.is_alias) for one in request.names])

    def add_stored_names(self, names: Sequence[StoredName]) -> None:
        """Record which markets the stored tickers refer to."""
        for part in (self, *self.separate_segments.values()):
            part.markets.add_stored_names(names)

    @property
    def separate_segments(self) -> dict[str, Exchange]:
        """The segments that have a host and a market list of their own."""
        return {name: one for name, one in self.segments.items() if one.adapter is not self.adapter}

    @property
    def name(self) -> str:
        """Upper-case name of the exchange."""
        return self.adapter.capabilities.exchange

    async def server_time_ns(self, *, enough_ns: int) -> int:
        """Return the exchange's time. A cached time is used if it is at or after ``enough_ns``."""
        if self._server_ns < enough_ns:
            self._server_ns = await self.adapter.server_time_ns()
        return self._server_ns

    async def close(self) -> None:
        """Close connections."""
        for segment in self.separate_segments.values():
            await segment.close()
        await self.adapter.close()
        if self.host is not None:
            await self.host.close()
        for source in self.sources.get(TICK.name, ()):
            if isinstance(source, PastSide):
                await source.close()

    def set_weight_per_minute(self, weight: int) -> None:
        """Change the host's budget."""
        if self.gate is not None and weight > 0:
            burst = min(self.gate.budget.limits.burst_weight, weight)
            self.gate.budget.set_limits(BudgetLimits(weight_per_minute=weight, burst_weight=burst))


def open_exchange(
    name: str,
    settings: _Settings,
    *,
    clock: Clock,
    jitter: Jitter,
    counters: Counters,
    transport: httpx.AsyncBaseTransport | None = None,
) -> Exchange:
    """Return an exchange by its name.

    Raises:
        SettingsError: no adapter serves the name.
    """
    config = settings.config_of(name)
    definition = definition_of(name)
    context = AdapterContext(config, clock, jitter, counters, transport)

    def opened(part: ExchangeDefinition[Any], rest: RestSide) -> Exchange:
        past = part.past_side(context, rest.host)
        one = Exchange(rest.adapter, host=rest.host, clock=clock, settling=config.settling, gate=rest.gate, past=past)
        for kind, open_sources in part.past.items():
            one.sources[kind] = [*open_sources(context, rest), *one.sources.get(kind, ())]
        one.unlisted_sources = {kind: open_sources(context, rest) for kind, open_sources in part.unlisted_past.items()}
        return one

    rest = definition.open_rest(context)
    exchange = opened(definition, rest)
    for segment, part in definition.segments.items():
        is_shared = part.open_rest is definition.open_rest
        exchange.segments[segment] = opened(part, rest if is_shared else part.open_rest(context))
        exchange.segments[segment].is_listed = part.is_listed(config)
        if is_shared:
            exchange.segments[segment].markets = exchange.markets
    return exchange
