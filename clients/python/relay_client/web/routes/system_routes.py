"""Endpoints for the health of the platform, now and over the last day."""

import asyncio
import time
from typing import Annotated

import httpx
from fastapi import APIRouter, Query

from relay_client.web.rights import CALLER
from relay_client.web.settings import WebSettings
from relay_client.web.system import SystemReport, add_memory, read_memory, read_system
from relay_client.web.system_history import KEPT_SECONDS, SystemHistory, SystemPoint

__all__ = ["SystemMonitor", "system_routes"]

_SAMPLE_SECONDS = 30
_MEMORY_SECONDS = 60
"""The interval between memory measurements, for which the kernel scans every page of every process."""


class SystemMonitor:
    """Reads the status pages, and keeps their history."""

    def __init__(self, http: httpx.AsyncClient, settings: WebSettings) -> None:
        self._http = http
        self._settings = settings
        self._memory: dict[str, int] = {}
        self._memory_due_s = 0.0
        self.history = SystemHistory()

    async def read(self, *, with_feeds: bool = True) -> SystemReport:
        report = await read_system(
            self._http, self._settings.status_urls, self._settings.data_folder, with_feeds=with_feeds
        )
        if self._settings.data_folder and time.monotonic() >= self._memory_due_s:
            self._memory_due_s = time.monotonic() + _MEMORY_SECONDS
            self._memory = await asyncio.to_thread(read_memory, self._settings.data_folder)
        add_memory(report, self._memory)
        self.history.add(report, time.time())
        return report

    async def run(self) -> None:
        """Read the status periodically, so that the history is also recorded while no page is open."""
        while True:
            await self.read(with_feeds=False)
            await asyncio.sleep(_SAMPLE_SECONDS)


def system_routes(monitor: SystemMonitor) -> APIRouter:
    router = APIRouter(tags=["system"])

    @router.get("/system")
    async def system() -> SystemReport:
        """Health and memory of the processes, the disk, age of data, slots and consumer lag."""
        CALLER.get().require_permission("read_servers")
        return await monitor.read()

    @router.get("/system-history")
    async def system_history(seconds: Annotated[int, Query(ge=60, le=KEPT_SECONDS)] = 3_600) -> list[SystemPoint]:
        """Messages, stored rows, disk space and memory over the last `seconds`, or since the web server started."""
        CALLER.get().require_permission("read_servers")
        return monitor.history.points(seconds, time.time())

    return router
