"""Forwards a TCP port: ``python -m relay.supervisor.port_forward ADDRESS PORT TARGET_HOST``.

Compose cannot publish a port of its internal network. This publishes Spark's UI without giving the jobs a way out.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import closing, suppress
from functools import partial

__all__ = ["start_forwarding"]

_CHUNK_BYTES = 65_536


async def start_forwarding(listen: tuple[str, int], target: tuple[str, int]) -> asyncio.Server:
    """Return a server that passes each connection on to the target, and closes it if the target does not answer."""
    return await asyncio.start_server(partial(_forward, target), *listen)


async def _forward(target: tuple[str, int], reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        target_reader, target_writer = await asyncio.open_connection(*target)
        with closing(target_writer):
            await asyncio.gather(_copy(reader, target_writer), _copy(target_reader, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while chunk := await reader.read(_CHUNK_BYTES):
        writer.write(chunk)
        await writer.drain()
    writer.write_eof()


async def _serve(address: str, port: str, target_host: str) -> None:
    server = await start_forwarding((address, int(port)), (target_host, int(port)))
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(_serve(*sys.argv[1:]))
