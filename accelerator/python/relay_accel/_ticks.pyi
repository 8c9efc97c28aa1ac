"""The platform's lanes for ticks that arrive in order (docs/decisions/0070). Not a public interface."""

from collections.abc import Sequence
from typing import Self, final

from relay_accel._native import Batch

__all__ = ["IngestLanes", "ReceiveLanes", "columns"]

@final
class IngestLanes:
    """Parses, orders and stamps the trades of one exchange."""

    def __new__(cls, dialect: str, epoch: int) -> Self: ...
    def open(self, symbol: str, ticker: str, decimals: tuple[int, int], number: int, sequence: int) -> bool:
        """Accept a symbol's trades from this id and stamp on; return whether the lane was opened."""

    def close(self, symbol: str) -> None:
        """Close a drained lane."""

    def take(self, messages: list[bytes], start: int, received_ns: int, published_ns: int) -> tuple[int, Batch, int]:
        """Return the index of the first declined message, the ring records before it, and the last trade's time."""

    def drain(self, symbol: str, is_batched: bool) -> list[tuple[bytes, tuple[int, int], tuple[int, int], int]]:
        """Return new log records: value, id and time of the first and of the last trade, and the highest time."""

@final
class ReceiveLanes:
    """Checks the stamps and trade ids of a client's ticks."""

    def __new__(cls) -> Self: ...
    def subscribe(self, topic: bytes) -> None: ...
    def unsubscribe(self, topic: bytes) -> None: ...
    def open(self, topic: bytes, owner: int, epoch: int, sequence: int, number: int) -> None:
        """Accept a topic's ticks from this stamp and trade id on."""

    def close(self, topic: bytes) -> int:
        """Close a lane; return how many ticks it has accepted."""

    def take(self, records: Batch, start: int, skips_foreign: bool) -> tuple[int, list[tuple[int, Batch]]]:
        """Return the index of the first declined record, and the serialized ticks before it by owner."""

def columns(runs: Sequence[Batch], is_scaled: bool) -> list[tuple[str, list[bytes | None]]]:
    """Return accepted ticks as the buffers of Arrow arrays, by column name."""
