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
_TURN_SECONDS = 0.02


async def _serve(port: int, stalls: Path, parent_pid: int) -> None:
    """Note each long turn of the event loop. The sockets send nothing in it, although requests may be answered."""
    async with SimulatedExchange(seed=SEED, model=MODEL, port=port):
        turned_ns = time.time_ns()
        while os.getppid() == parent_pid:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(asyncio.Event().wait(), _TURN_SECONDS)
            now_ns = time.time_ns()
            if now_ns - turned_ns > _STALL_NS:
                _note(stalls, f"{turned_ns} {now_ns}\n")
            turned_ns = now_ns


def _note(path: Path, text: str) -> None:
    with path.open("a") as file:
        file.write(text)


if __name__ == "__main__":
    Path(sys.argv[2]).touch()
    asyncio.run(_serve(int(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])))
