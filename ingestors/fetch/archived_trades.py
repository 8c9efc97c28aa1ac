"""Reads the exchanges' daily files of trades for the verification, which stores none of them."""

from __future__ import annotations

import asyncio
import random
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from ingestors.clock import system_clock
from ingestors.exchanges.exchange import Exchange, open_exchange
from ingestors.exchanges.past.files.source import FileSource
from ingestors.exchanges.past.port import PastTask
from ingestors.settings import IngestorSettings
from relay.config import load_settings
from relay.config.exchanges import PUBLIC_DATA
from relay.errors import PeerError, RelayError
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.observability import Counters
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["ArchivedTrades", "open_archives"]


def open_archives(config: Path | None) -> ArchivedTrades:
    """Return the archives that the ingestor's settings switch on."""
    return ArchivedTrades(load_settings(IngestorSettings, config_file=config).with_inherited_public_data())


class ArchivedTrades:
    """Reads trades from archives. It uses an exchange's API only for markets and time, and not after a failure."""

    def __init__(self, settings: IngestorSettings) -> None:
        # Use a temporary folder. In the ingestor's folder, each killed run's download would stay for a day.
        self._downloads = tempfile.TemporaryDirectory(prefix="relay-archives-", ignore_cleanup_errors=True)
        self._settings = settings.model_copy(update={"spill_path": Path(self._downloads.name)})
        self._runner = asyncio.Runner()
        self._exchanges: dict[str, Exchange] = {}
        self._failures: dict[Exchange, RelayError] = {}
        self.is_simulated = bool(settings.simulation_url)
        self.raw_folder = settings.raw_folder

    def serves(self, ticker: str) -> bool:
        """Return whether daily files of this market are switched on. Nothing is requested."""
        name = ticker.rpartition(".")[2]
        if all(one.exchange != name for one in PUBLIC_DATA.values()):
            return False
        return bool(_trade_file_sources(self._exchange_of(ticker)))

    def read(self, ticker: str, within: Range, take: Callable[[PastRows], None]) -> None:
        """Pass on the trades of at most a day, oldest first.

        Raises:
            RelayError: the host has failed, or a file is still to come.
        """
        self._runner.run(self._read(self._exchange_of(ticker), ticker, within, take))

    def close(self) -> None:
        """Close the connections, and delete the downloads."""
        for exchange in self._exchanges.values():
            self._runner.run(exchange.close())
        self._runner.close()
        self._downloads.cleanup()

    def _exchange_of(self, ticker: str) -> Exchange:
        name = ticker.rpartition(".")[2]
        if name not in self._exchanges:
            self._exchanges[name] = open_exchange(
                name, self._settings, clock=system_clock(), jitter=random.randrange, counters=Counters()
            )
        return self._exchanges[name].of(ticker)

    async def _read(self, exchange: Exchange, ticker: str, within: Range, take: Callable[[PastRows], None]) -> None:
        async def emit(record: PastRows) -> None:
            take(record)

        if exchange in self._failures:
            raise self._failures[exchange]
        # Skip the adjacent days' files, which would only add the moments around midnight.
        source = replace(
            _trade_file_sources(exchange)[0], api_ns=0, reach_ns=(0, 0), is_newest_first=False, is_noted=False
        )
        try:
            task = PastTask(exchange, await exchange.markets.find(ticker), lambda ask: ask(), emit)
            plan = await source.plan(task, [within])
        except RelayError as error:
            if error.code != ErrorCode.UNKNOWN_SYMBOL:
                self._failures[exchange] = error
            raise
        try:
            lack = await plan.run()
        except PeerError as error:
            # Skip this exchange from now on, because a timeout for each market would take all night.
            if error.code == ErrorCode.UNAVAILABLE:
                self._failures[exchange] = error
            raise
        if lack is not None and lack.expected_ns:
            raise PeerError(lack.text, code=lack.code)


def _trade_file_sources(exchange: Exchange) -> list[FileSource]:
    sources = (*exchange.sources.get(TICK.name, ()), *exchange.unlisted_sources.get(TICK.name, ()))
    return [one for one in sources if isinstance(one, FileSource)]
