"""Lets the ingestors of one machine stay within the limits that exchanges set for an address, together.

Each keeps a file in a common folder with what it uses, and reads those of the others. The times in it are by the
monotonic clock, which the processes and containers of a machine share.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from ingestors.clock import Clock
from ingestors.engine.connections.address import AddressUse
from ingestors.exchanges.exchange import Exchange

__all__ = ["share_address"]

_LOG = structlog.get_logger(__name__)
_EVERY_NS = 250_000_000
_GONE_NS = 10 * 10**9


class _Note(msgspec.Struct):
    """What one ingestor uses, by exchange and socket host."""

    written_ns: int
    exchanges: dict[str, dict[str, AddressUse]]


async def share_address(
    folder: Path | None, ingestor_id: str, exchanges: Mapping[str, Exchange], *, clock: Clock
) -> None:
    """Keep the budgets of the exchanges in step with those of the other ingestors, until it is cancelled."""
    if folder is None:
        return
    path = folder / f"{hashlib.sha256(ingestor_id.encode()).hexdigest()[:16]}.json"
    is_reported = False
    try:
        while True:
            uses = {name: {host: one.use for host, one in x.addresses.items()} for name, x in exchanges.items()}
            own = _Note(clock.monotonic_ns(), uses)
            try:
                await asyncio.to_thread(_write, path, own)
            except OSError as error:
                if not is_reported:
                    _LOG.warning("address_not_shared", folder=str(folder), reason=error.strerror)
                is_reported = True
            _apply(await asyncio.to_thread(_read_others, path, own.written_ns), exchanges)
            await clock.sleep_ns(_EVERY_NS)
    finally:
        with suppress(OSError):
            path.unlink()


def _write(path: Path, note: _Note) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(".draft")
    draft.write_bytes(msgspec.json.encode(note))
    draft.replace(path)


def _read_others(path: Path, now_ns: int) -> list[_Note]:
    notes = []
    for other in path.parent.glob("*.json"):
        if other != path:
            with suppress(OSError, msgspec.DecodeError):
                notes.append(msgspec.json.decode(other.read_bytes(), type=_Note))
    return [note for note in notes if abs(now_ns - note.written_ns) < _GONE_NS]


def _apply(notes: list[_Note], exchanges: Mapping[str, Exchange]) -> None:
    for name, exchange in exchanges.items():
        others = [note.exchanges[name] for note in notes if name in note.exchanges]
        for part in (exchange, *exchange.segments.values()):
            if part.gate is not None:
                part.gate.budget.sharers = 1 + len(others)
        for host, address in exchange.addresses.items():
            address.share([uses[host] for uses in others if host in uses])
