"""The simulated exchanges as a process: ``python -m tests.upgrade.exchanges PORT STALLS PARENT_PID``."""

import asyncio
import contextlib
import os
import sys
import time
from pathlib import Path

from ingestors.simulation.server import SimulatedExchange
from tests.upgrade.markets import MODEL, SEED

_STALL_NS = 300_000_000


class StallNotingClock:
    """The exchanges read it every 10 ms. It notes each time in which they got no CPU, and so sent nothing."""

    def __init__(self, stalls: Path) -> None:
        self._stalls = stalls
        self._read_ns = time.time_ns()
        stalls.touch()

    def __call__(self) -> int:
        now_ns = time.time_ns()
        if now_ns - self._read_ns > _STALL_NS:
            with self._stalls.open("a") as file:
                file.write(f"{self._read_ns} {now_ns}\n")
        self._read_ns = now_ns
        return now_ns


async def _serve(port: int, stalls: Path, parent_pid: int) -> None:
    async with SimulatedExchange(seed=SEED, model=MODEL, port=port, clock=StallNotingClock(stalls)):
        while os.getppid() == parent_pid:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(asyncio.Event().wait(), 1)


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])))
