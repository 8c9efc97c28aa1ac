"""The source of trades with consecutive ids."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from typing import NamedTuple

from ingestors.exchanges.archives import FileArchive
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.past.port import PastPlan, PastTask
from ingestors.exchanges.trade_paging import PastTradeSource
from relay.model.ranges import Range
from relay.model.sources import API

__all__ = ["PastSide"]


class PastSide(NamedTuple):
    """A source of past trades that combines an exchange's API with its archive.

    Both use the same trade ids, so each can supply the trades that the other lacks.

    Attributes:
        advice: how to switch on the archive, which is shown for a long fetch.
        source: the source name that is stored with the API's trades.
        host: the API's client, if it is not the exchange's own.
    """

    trades: PastTradeSource
    archive: FileArchive | None = None
    advice: str = ""
    source: str = API
    host: HostClient | None = None

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:
        """See :class:`~ingestors.exchanges.past.port.PastSource`."""
        # NumPy is loaded on a thread, because this loop carries the live ticks.
        module = await asyncio.to_thread(import_module, "ingestors.exchanges.past.trade_fetch")
        plan: PastPlan = await module.TradesFetch(self, task).plan(ranges)
        return plan

    @property
    def is_archive(self) -> bool:
        """See :class:`~ingestors.exchanges.past.port.ArchiveSource`."""
        return self.source != API

    async def for_unlisted(self, task: PastTask, _ranges: Sequence[Range]) -> PastSide | None:
        """See :class:`~ingestors.exchanges.past.port.ArchiveSource`."""
        newest = await task.ask(partial(self.trades.newest, task.listing))
        return None if newest is None else self

    async def close(self) -> None:
        """Close the API's own connections."""
        if self.host is not None:
            await self.host.close()
