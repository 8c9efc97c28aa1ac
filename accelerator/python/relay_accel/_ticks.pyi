"""The platform's lanes for messages that arrive in order (docs/decisions/0070). Not a public interface."""

from collections.abc import Sequence
from typing import Any, Self, final

from relay_accel._native import Batch

__all__ = ["IngestLanes", "ReceiveLanes", "columns", "record_fields", "run_fields", "split_frames"]

type _Pair = tuple[int, int]
type _Terms = tuple[bool, int, int, bool, bool]
type _Framed = tuple[bytes, int]
type _Levels = tuple[tuple[int, int, int, int], _Pair]
type _RunState = tuple[int, int | None, int, int, int, int, int, int, _Pair]
type _QuoteStart = tuple[int, int | None, int | None, int, _Pair | None, tuple[int, _Levels] | None]
type _Layout = tuple[str, Any, bool, int, bool]
type _Field = tuple[int | None, int, str, int]

@final
class IngestLanes:
    """Parses, orders and stamps the messages of one exchange and kind.

    The ``dialect`` is the name of a handwritten parser, or the layout of a declared channel. Another raises ValueError.
    Each ``open`` returns whether the lane was opened. Its ``sequence`` is that of the next stamp.
    """

    def __new__(cls, dialect: str | _Layout, epoch: int) -> Self: ...
    def open(
        self,
        symbol: str,
        ticker: str,
        decimals: _Pair,
        number: int,
        sequence: int,
        terms: _Terms = ...,
        seen_until_ns: int | None = None,
        contract: tuple[int, int, bool] | None = None,
    ) -> bool:
        """Accept a symbol's trades from this id on; with ``seen_until_ns``, number the later ones from it."""

    def open_quotes(
        self,
        symbol: str,
        ticker: str,
        decimals: _Pair,
        amount_unit: str,
        sequence: int,
        terms: _Terms,
        start: _QuoteStart,
    ) -> bool:
        """Accept a symbol's next quotes."""

    def open_book(
        self, symbol: str, ticker: str, levels: Any, safe: _Pair, sequence: int, terms: _Terms, start: _RunState
    ) -> bool:
        """Accept a symbol's next deltas, and apply them to ``levels``, the accelerator's ``PriceLevels``."""

    def open_book_quotes(
        self,
        symbol: str,
        ticker: str,
        levels: Any,
        safe: _Pair,
        sequence: int,
        terms: _Terms,
        start: _RunState,
        amount_unit: str,
        quotes: _QuoteStart | None,
    ) -> bool:
        """As :meth:`open_book`, but publish and store only each change of the best levels, as a quote.

        Without ``quotes``, a delta that changes them is declined. Drain both the book and the quotes.
        """

    def close(self, symbol: str) -> None:
        """Close a drained lane."""

    def without_repeats(self, messages: list[bytes]) -> list[bytes]:
        """Return the messages but for quotes and trades that are older than the newest of their open lane."""

    def undrained(self) -> list[str]:
        """Return the tickers whose lanes have accepted something that :meth:`flush_steady` leaves out, sorted."""

    def flush_steady(self) -> list[tuple[str, list[_Framed]]]:
        """Take the new rows of all steady lanes, by ticker. A lane of trades is only named, and has to be drained."""

    def quote_count(self, symbol: str) -> int:
        """Return how many quotes a lane has accepted since it was last drained."""

    def quote_levels(self, symbol: str) -> tuple[tuple[int, int, int, int], _Pair] | None:
        """Return the last of those quotes: the bid's price and amount, the ask's, and their decimals."""

    def book_received_ns(self, symbol: str) -> int | None:
        """Return when a lane's last delta arrived, if there was one since it was last drained."""

    def take(
        self,
        messages: list[bytes],
        start: int,
        received_ns: int,
        published_ns: int,
        now_ns: int = 0,
        connection: int = 0,
        current_from_ns: int = 0,
        is_prompt: bool = False,
        positions: dict[str, int] | None = None,
        publishes_all: bool = True,
    ) -> tuple[int, Batch, int]:
        """Return the index of the first declined message, the ring records before it, and their newest time.

        ``positions`` is read and updated for the messages that must follow the last one of their connection.
        """

    def trade_ids(self, symbol: str) -> list[str]:
        """Return the exchange's ids of the locally numbered trades that :meth:`drain` will return."""

    def drain(self, symbol: str, is_batched: bool) -> list[tuple[bytes, _Pair, _Pair, int, int]]:
        """Return new log records: value, id and time of the first and last trade, highest time, time of receipt."""

    def drain_quotes(
        self, symbol: str
    ) -> tuple[list[_Framed], _Pair, bytes, int, int, _Pair | None, list[bytes], list[tuple[_Levels, int]]] | None:
        """Return new rows, the counts of quotes and of stamps, the last quote and its stamp's time.

        The highest time, the leads, and the late quotes before the last one follow.
        """

    def drain_book(self, symbol: str) -> tuple[list[_Framed], _RunState, int] | None:
        """Return new rows, where the run stands, and the last time of receipt."""

@final
class ReceiveLanes:
    """Checks the stamps of a client's ticks and quotes, and the trade ids."""

    def __new__(cls) -> Self: ...
    def subscribe(self, topic: bytes) -> None: ...
    def unsubscribe(self, topic: bytes) -> None: ...
    def open(self, topic: bytes, owner: int, epoch: int, sequence: int, number: int) -> None:
        """Accept a topic's messages from this stamp and trade id on. That of quotes is 0."""

    def close(self, topic: bytes) -> int:
        """Close a lane; return how many ticks it has accepted."""

    def take(self, records: Batch, start: int, skips_foreign: bool) -> tuple[int, list[tuple[int, Batch]]]:
        """Return the index of the first declined record, and the serialized messages before it by owner.

        Two owners that differ only in their lowest bit keep the order of their messages.
        """

def columns(runs: Sequence[Batch], is_scaled: bool) -> list[tuple[str, list[bytes | None]]]:
    """Return accepted ticks as the buffers of Arrow arrays, by column name."""

def record_fields(
    fields: Sequence[_Field], type_id: int, keys: Sequence[bytes], values: Sequence[bytes]
) -> tuple[list[int], list[list[bytes]]]:
    """Return how many messages each record batch gave, 0 if it was declined, and each field's buffers.

    A field is its parent's index, its number, its kind and its limit. Buffers are presence, ends, numbers and text.
    """

def run_fields(fields: Sequence[_Field], runs: Sequence[Batch]) -> list[list[bytes]] | None:
    """Return the same buffers of serialized messages; None if one is declined."""

def split_frames(data: bytes | memoryview, size_max: int) -> tuple[list[bytes], int, bool]:
    """Return the whole messages that a server's WebSocket frames begin with, and where they end.

    The last value says whether the frame there is of another kind, or larger. Otherwise it is incomplete.
    """
