"""Live feeds under stored names: a job says which market its ticker means, and a market may have two tickers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ingestors.engine.slots.job_state import JobResult
from ingestors.engine.values import Listing
from ingestors.exchanges.exchange import Exchange
from ingestors.live.connections import EventConsumer, LiveConnections
from ingestors.live.service import LiveService
from relay.protocol.v1.work_pb2 import DataRequest

__all__ = ["AliasedConnections", "NamedLiveService"]


class NamedLiveService(LiveService):
    """Tells the exchange's market list the job's stored name before the ticker is looked up."""

    def __init__(self, exchanges: Mapping[str, Exchange], **service: Any) -> None:
        super().__init__(**service)
        self._exchanges = exchanges

    async def run(self, request: DataRequest, *arguments: Any, **options: Any) -> JobResult:
        """See :meth:`LiveService.run`."""
        if (exchange := self._exchanges.get(request.ticker.rpartition(".")[2])) is not None:
            exchange.learn_from(request)
        return await super().run(request, *arguments, **options)


class AliasedConnections:
    """A connection knows one ticker for each market, so a market's second ticker goes to other connections."""

    lanes = None

    def __init__(self, first: LiveConnections, second: LiveConnections) -> None:
        self._first = first
        self._second = second
        self._markets: dict[str, str] = {}
        """By ticker, the native symbols on the first connections."""

    def add(self, listing: Listing, consumer: EventConsumer) -> None:
        if listing.native_symbol not in self._markets.values():
            self._markets[str(listing.ticker)] = listing.native_symbol
        self._of(str(listing.ticker)).add(listing, consumer)

    def remove(self, ticker: str) -> None:
        self._of(ticker).remove(ticker)
        self._markets.pop(ticker, None)

    def resubscribe(self, ticker: str) -> None:
        self._of(ticker).resubscribe(ticker)

    def alive_ns(self, ticker: str) -> int:
        return self._of(ticker).alive_ns(ticker)

    def lag_ns(self, ticker: str) -> int:
        return self._of(ticker).lag_ns(ticker)

    def fault(self, ticker: str) -> str:
        return self._of(ticker).fault(ticker)

    async def close(self) -> None:
        await self._first.close()
        await self._second.close()

    def _of(self, ticker: str) -> LiveConnections:
        return self._first if ticker in self._markets else self._second
