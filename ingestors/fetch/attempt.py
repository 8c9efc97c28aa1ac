"""What every attempt to fetch from an exchange's past sources works with."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass

from ingestors.clock import Clock
from ingestors.exchanges.exchange import Exchange
from ingestors.fetch.log_writer import AttemptLog
from ingestors.fetch.statistics import RetryingCaller
from relay.protocol.v1.work_pb2 import DataRequest

__all__ = ["FetchAttempt"]


@dataclass(eq=False)
class FetchAttempt:
    """One attempt at a job.

    Attributes:
        ask: calls the exchange, and retries after a transient failure.
    """

    exchange: Exchange
    request: DataRequest
    log: AttemptLog
    _: KW_ONLY
    ask: RetryingCaller
    clock: Clock

    def __post_init__(self) -> None:
        """Set up the state of the attempt."""
