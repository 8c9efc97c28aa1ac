"""An order book at one moment."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import islice
from typing import TYPE_CHECKING, Any, Literal, overload

from relay.errors import PeerError, SettingsError
from relay.model.books.cost import Cost, OrderSize, order_cost
from relay.model.books.levels import (
    UNBOUNDED,
    Bounds,
    PriceLevels,
    is_best_within_bounds,
    known_counts,
    narrow_bounds_to_depth,
)
from relay.model.contracts import AmountUnit, parse_unit
from relay.model.kinds.book.value import Level
from relay.model.kinds.quote.value import mid_price
from relay.model.ranges import Range
from relay.model.research_arguments import checked_size
from relay.model.scaled import from_scaled, plain_text
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay_client.common.frames import Tabular
from relay_client.common.preview import Preview

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Book", "BookUnavailableError", "Cost", "Side", "known_unit"]

_SHOWN_LEVELS = 10


class BookUnavailableError(PeerError):
    """There is no book that is known to equal the exchange's.

    Attributes:
        gap: the time without a stored book, as far as it was read; None for a live book.
    """

    default_code = ErrorCode.NO_DATA

    def __init__(self, message: str, *, gap: Range | None = None) -> None:
        super().__init__(message)
        self.gap = gap


class Side(Sequence[Level]):
    """The bids or the asks, best first. A level becomes decimals when it is read."""

    __slots__ = ("_count", "_is_ask", "_levels", "_start")

    def __init__(self, levels: PriceLevels, *, is_ask: bool, count: int | None = None, start: int = 0) -> None:
        self._levels = levels
        self._is_ask = is_ask
        self._start = start
        self._count = levels.counts[is_ask] - start if count is None else count

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Level]:
        return map(self._level, self._levels.side(self._is_ask, self._start, self._start + self._count))

    @overload
    def __getitem__(self, index: int) -> Level: ...
    @overload
    def __getitem__(self, index: slice) -> list[Level]: ...
    def __getitem__(self, index: int | slice) -> Level | list[Level]:
        if isinstance(index, slice):
            return [self[one] for one in range(len(self))[index]]
        at = index if index >= 0 else index + len(self)
        if not 0 <= at < self._count:
            raise IndexError(f"expected one of the side's {len(self)} levels, got {index}")
        return self._level(self._levels.side(self._is_ask, self._start + at, self._start + at + 1)[0])

    def __eq__(self, other: object) -> bool:
        return list(self) == list(other) if isinstance(other, Sequence) else NotImplemented

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        shown = [f"{plain_text(price)} x {plain_text(amount)}" for price, amount in self[:5]]
        if len(self) > 5:
            shown.append(f"{len(self) - 5} more")
        return f"[{', '.join(shown)}]"

    def _level(self, units: tuple[int, int]) -> Level:
        prices, amounts = self._levels.decimals
        return Level(from_scaled(units[0], prices), from_scaled(units[1], amounts))


class Book(Tabular):
    """The exchange's book after one update. It never changes. As a table, it has one row for each level.

    Its sides have only the levels within :attr:`complete_range`, so no level is missing between them.

    Attributes:
        time_ns: the exchange's time of that update, or the time of receipt if it has none.
        sequence: the exchange's number of it, if it has one.
        depth: how many levels of each side were asked for; 0 for all.
    """

    __slots__ = ("_bounds", "_counts", "_levels", "_unit", "depth", "received_ns", "sequence", "ticker", "time_ns")

    def __init__(
        self,
        ticker: str,
        levels: PriceLevels,
        depth: int,
        time_ns: int,
        received_ns: int,
        sequence: int | None,
        bounds: Bounds = UNBOUNDED,
        unit: str = "",
    ) -> None:
        self.ticker = ticker
        self._levels = levels.copy(depth)
        self.depth = depth
        self._bounds = bounds
        self.time_ns = time_ns
        self.received_ns = received_ns
        self.sequence = sequence
        self._unit = unit
        self._counts: tuple[int, int] | None = None

    @property
    def bids(self) -> Side:
        """Levels with ``price`` and ``amount``, the highest price first."""
        return Side(self._levels, is_ask=False, count=self._known_level_counts()[0])

    @property
    def asks(self) -> Side:
        """The lowest price first."""
        return Side(self._levels, is_ask=True, count=self._known_level_counts()[1])

    @property
    def bids_beyond(self) -> Side:
        """The received bids below :attr:`complete_range`. Each is right, but others around it may be missing."""
        return Side(self._levels, is_ask=False, start=self._known_level_counts()[0])

    @property
    def asks_beyond(self) -> Side:
        """The received asks above :attr:`complete_range`. Each is right, but others around it may be missing."""
        return Side(self._levels, is_ask=True, start=self._known_level_counts()[1])

    @property
    def amount_unit(self) -> AmountUnit | None:
        """The unit of the amounts, such as 0.01 BTC; None for a contract whose size is not known."""
        return parse_unit(self.ticker, self._unit)

    @property
    def time(self) -> datetime:
        """:attr:`time_ns` in UTC, cut to microseconds."""
        return datetime.fromtimestamp(0, UTC) + timedelta(microseconds=self.time_ns // 1000)

    @property
    def mid(self) -> Decimal | None:
        """The middle of the best prices; None if a side is empty."""
        bid, bid_amount, ask, ask_amount = self._levels.best()
        return mid_price(bid, ask, self._levels.decimals[0]) if bid_amount and ask_amount and self.is_complete else None

    @property
    def spread(self) -> Decimal | None:
        """The best ask minus the best bid; None if a side is empty."""
        bid, bid_amount, ask, ask_amount = self._levels.best()
        return (
            from_scaled(ask - bid, self._levels.decimals[0]) if bid_amount and ask_amount and self.is_complete else None
        )

    @property
    def is_complete(self) -> bool:
        """False while a best price lies outside :attr:`complete_range`, where a better level may be missing.

        That side is empty then.
        """
        return is_best_within_bounds(self._levels.best(), self._bounds)

    @property
    def complete_range(self) -> tuple[Decimal | None, Decimal | None]:
        """The prices between which no level is missing. None means that the exchange has no further level.

        It ends where the snapshot, the feed or ``depth`` has cut the book.
        """
        bounds = narrow_bounds_to_depth(self._levels, self._bounds, self.depth)
        low, high = (None if one is None else from_scaled(one, self._levels.decimals[0]) for one in bounds)
        return low, high

    def cost(
        self,
        side: Literal["buy", "sell"],
        *,
        amount: int | float | str | Decimal | None = None,
        value: int | float | str | Decimal | None = None,
    ) -> Cost | None:
        """Return what a market order would cost; None if the levels within :attr:`complete_range` do not fill it.

        Args:
            side: ``buy`` takes the asks, and ``sell`` the bids.
            amount, value: its size, either in :attr:`amount_unit` or in the quote asset.

        Raises:
            SettingsError: an argument is wrong, or the size of the contract is not known.
        """
        if side not in ("buy", "sell"):
            raise SettingsError(f"expected side 'buy' or 'sell', got {side!a:.80}")
        if (amount is None) == (value is None):
            raise SettingsError(f"expected either amount or value, got {'neither' if amount is None else 'both'}")
        if amount is None:
            size = OrderSize("value", checked_size("value", value))
        else:
            size = OrderSize("amount", checked_size("amount", amount))
        return order_cost(self._levels, self._bounds, known_unit(self.ticker, self._unit), size, is_buy=side == "buy")

    def as_dict(self) -> dict[str, Any]:
        """Return it for JSON, with numbers as text."""
        sides = {"bids": self.bids, "asks": self.asks}
        return {
            "ticker": self.ticker,
            "time": format_ns(self.time_ns),
            "sequence": self.sequence,
            "is_complete": self.is_complete,
            "complete_range": [None if one is None else plain_text(one) for one in self.complete_range],
            "amount_unit": None if (unit := self.amount_unit) is None else str(unit),
            **{name: [list(map(plain_text, level)) for level in side] for name, side in sides.items()},
        }

    def to_arrow(self) -> pa.Table:
        """Return the columns ``side`` (bid or ask), ``level`` (from 0), ``price`` and ``amount``."""
        import pyarrow as pa

        from relay.model.kinds.storage import STORED_NUMBER

        bids, asks = self._known_level_counts()
        levels = [*self.bids, *self.asks]
        columns = {
            "side": pa.array(["bid"] * bids + ["ask"] * asks, pa.string()),
            "level": pa.array([*range(bids), *range(asks)], pa.int32()),
            "price": pa.array([level.price for level in levels], STORED_NUMBER),
            "amount": pa.array([level.amount for level in levels], STORED_NUMBER),
        }
        return pa.table(columns)

    def __eq__(self, other: object) -> bool:
        return self._equality_key() == other._equality_key() if isinstance(other, Book) else NotImplemented

    def __hash__(self) -> int:
        return hash((self.ticker, self.time_ns, self.sequence))

    def __repr__(self) -> str:
        state = "" if self.is_complete else ", incomplete"
        return f"Book({self.ticker} at {format_ns(self.time_ns)}{state}: bids {self.bids!r}, asks {self.asks!r})"

    def __reduce__(self) -> tuple[object, ...]:
        rest = self.depth, self.time_ns, self.received_ns, self.sequence, self._bounds, self._unit
        return _unpickled, (self.ticker, self._levels.decimals, self._levels.encode(0), rest)

    def _preview(self) -> Preview:
        """The best levels of both sides, next to each other."""
        import pyarrow as pa

        from relay.model.kinds.storage import STORED_NUMBER

        count = min(_SHOWN_LEVELS, max(self._known_level_counts()))
        columns = {}
        for name, side, fields in (("bid", self.bids, ("amount", "price")), ("ask", self.asks, ("price", "amount"))):
            levels = list(islice(side, count))
            for field in fields:
                values = [getattr(level, field) for level in levels] + [None] * (count - len(levels))
                columns[f"{name}_{field}"] = pa.array(values, STORED_NUMBER)
        state = "" if self.is_complete else ", incomplete"
        caption = (
            f"Book({self.ticker} at {format_ns(self.time_ns)}{state}: {len(self.bids)} bids, {len(self.asks)} asks)"
        )
        return Preview.of(caption, pa.table(columns), list(columns))

    def _equality_key(self) -> tuple[object, ...]:
        return self.ticker, self.time_ns, self.sequence, self.is_complete, self.bids, self.asks

    def _known_level_counts(self) -> tuple[int, int]:
        if self._counts is None:
            self._counts = known_counts(self._levels, self._bounds)
        return self._counts

    def _index(self) -> list[str]:
        return ["side", "level"]


def known_unit(ticker: str, text: str) -> AmountUnit:
    """Parse a market's amount unit, and raise ``SettingsError`` if its contract size is unknown."""
    unit = parse_unit(ticker, text)
    if unit is None:
        raise SettingsError(
            f"expected a known contract size for {ticker}, but no stored market list states it; "
            f"fetch the list with `relay symbols {ticker}`, or use the amounts as they are"
        )
    return unit


def _unpickled(ticker: str, decimals: tuple[int, int], parts: list[bytes], rest: tuple[Any, ...]) -> Book:
    levels = PriceLevels(*decimals)
    for part in parts:
        levels.apply_message(part)
    return Book(ticker, levels, *rest)
