"""Lets the ingestors of one machine stay within the limits that exchanges set for an address, together.

Each process keeps a file in a common folder with what it uses, and reads those of the others. The file stays when the
process ends, because the exchange goes on counting its attempts. The times in it are by the monotonic clock, which the
processes and containers of a machine share.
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
from ingestors.engine.budget import BudgetUse, HostBudget
from ingestors.exchanges.exchange import Exchange
from ingestors.feeds.engine.connections.address import AddressUse

__all__ = ["sync_budgets_with_neighbors"]

_LOG = structlog.get_logger(__name__)
_EVERY_NS = 250_000_000
_GONE_NS = 10 * 10**9
_KEPT_NS = 900 * 10**9
"""How long an ended process's usage is kept: longer than any exchange's rate-limit window."""


class _Usage(msgspec.Struct):
    """What one ingestor uses: by exchange and socket host, and by exchange and segment for REST."""

    written_ns: int
    exchanges: dict[str, dict[str, AddressUse]]
    budgets: dict[str, dict[str, BudgetUse]] = {}
    wall_ns: int = 0
    has_ended: bool = False

    @property
    def expires_at_ns(self) -> int:
        pauses = [use.paused_until_ns for uses in self.exchanges.values() for use in uses.values()]
        bans = [max(use) for uses in self.budgets.values() for use in uses.values()]
        return max([self.written_ns + _KEPT_NS, *pauses, *bans])

    def ended(self, now: _Usage) -> _Usage:
        """Return the usage that outlasts the process. Age it by both clocks, since either may have been reset."""
        age_ns = max(0, now.wall_ns - self.wall_ns, now.written_ns - self.written_ns)
        shift_ns = now.written_ns - age_ns - self.written_ns
        exchanges = {
            name: {host: use.ended(shift_ns) for host, use in uses.items()} for name, uses in self.exchanges.items()
        }
        budgets = {
            name: {part: use.shifted(shift_ns) for part, use in uses.items()} for name, uses in self.budgets.items()
        }
        return _Usage(self.written_ns + shift_ns, exchanges, budgets, has_ended=True)


_EndedUsages = dict[tuple[Path, int], _Usage]
"""A cache of ended processes' rate-limit usage, by file and time.

If the file were reread each time, the usage would not expire while the clock is behind.
"""


async def sync_budgets_with_neighbors(
    folder: Path | None, ingestor_id: str, exchanges: Mapping[str, Exchange], *, clock: Clock
) -> None:
    """Keep the budgets of the exchanges in step with those of the other ingestors, until it is cancelled."""
    if folder is None:
        return
    path = folder / f"{hashlib.sha256(ingestor_id.encode()).hexdigest()[:16]}-{clock.wall_ns()}.json"
    # Read synchronously, because no request may be sent before the other processes' usage is known.
    own = _current_usage(exchanges, clock)
    ended: _EndedUsages = {}
    _apply_neighbor_usage(_read_neighbor_usage(path, own, ended), exchanges, own.written_ns)
    is_reported = False
    try:
        while True:
            own = _current_usage(exchanges, clock)
            error, others = await asyncio.to_thread(_write_and_read, path, own, ended)
            if error is not None and not is_reported:
                _LOG.warning("address_not_shared", folder=str(folder), reason=error.strerror)
                is_reported = True
            _apply_neighbor_usage(others, exchanges, clock.monotonic_ns())
            await clock.sleep_ns(clock.time_to_next_period_ns(_EVERY_NS))
    finally:
        last = _current_usage(exchanges, clock)
        last.has_ended = True
        with suppress(OSError):
            # Use another temporary name, because a thread may still be writing the usual one.
            _write_usage_file(path, last, ".last")


def _budgets_by_segment(exchange: Exchange) -> dict[str, HostBudget]:
    parts = {"": exchange, **exchange.segments}
    return {name: part.gate.budget for name, part in parts.items() if part.gate is not None}


def _current_usage(exchanges: Mapping[str, Exchange], clock: Clock) -> _Usage:
    return _Usage(
        clock.monotonic_ns(),
        {name: {host: one.use for host, one in exchange.addresses.items()} for name, exchange in exchanges.items()},
        {
            name: {part: one.use for part, one in _budgets_by_segment(exchange).items()}
            for name, exchange in exchanges.items()
        },
        clock.wall_ns(),
    )


def _write_and_read(path: Path, own: _Usage, ended: _EndedUsages) -> tuple[OSError | None, list[_Usage]]:
    """Write this process's usage, and return the error of that and the others' usage."""
    failure = None
    try:
        _write_usage_file(path, own, ".draft")
    except OSError as error:
        failure = error
    return failure, _read_neighbor_usage(path, own, ended)


def _write_usage_file(path: Path, note: _Usage, draft_suffix: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(draft_suffix)
    draft.write_bytes(msgspec.json.encode(note))
    draft.replace(path)


def _read_neighbor_usage(path: Path, own: _Usage, ended: _EndedUsages) -> list[_Usage]:
    """Return the other processes' usage, and delete the files that have expired."""
    notes = []
    for other in path.parent.glob("*.json"):
        if other == path:
            continue
        with suppress(OSError, msgspec.DecodeError):
            note = msgspec.json.decode(other.read_bytes(), type=_Usage)
            is_predecessor = other.stem.partition("-")[0] == path.stem.partition("-")[0]
            if note.has_ended or is_predecessor or abs(own.written_ns - note.written_ns) >= _GONE_NS:
                note = ended.setdefault((other, note.written_ns), note.ended(own))
            if note.expires_at_ns > own.written_ns:
                notes.append(note)
            else:
                other.unlink()
    return notes


def _apply_neighbor_usage(notes: list[_Usage], exchanges: Mapping[str, Exchange], now_ns: int) -> None:
    for name, exchange in exchanges.items():
        others = [note for note in notes if name in note.exchanges]
        running = [note.exchanges[name] for note in others if not note.has_ended]
        ended = [note.exchanges[name] for note in others if note.has_ended]
        for part, budget in _budgets_by_segment(exchange).items():
            budget.sharers = 1 + len(running)
            for note in others:
                if (use := note.budgets.get(name, {}).get(part)) is not None:
                    budget.inherit(use, now_ns, has_ended=note.has_ended)
        for host, address in exchange.addresses.items():
            address.share([one[host] for one in running if host in one], [one[host] for one in ended if host in one])
