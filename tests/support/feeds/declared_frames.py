"""Writes the data messages of a declared feed by its templates."""

from __future__ import annotations

from collections.abc import Sequence

from ingestors.exchanges.declared.forms import FeedForms

Level = Sequence[str]
Trade = tuple[int, str, str, bool]
"""Its number, price and amount, and whether the taker buys."""


class DeclaredFrames:
    """Each number follows the one before by one, and serves as the id, the count or the sequence."""

    def __init__(self, forms: FeedForms) -> None:
        self.forms = forms
        self._usual = forms.data[0]
        self._snapshot = next((form for form in forms.data if form.is_snapshot), self._usual)

    @property
    def has_trade_lists(self) -> bool:
        """Whether a message can have several trades."""
        return self._usual.template.repeats("price")

    @property
    def has_single_levels(self) -> bool:
        """Whether a book's update has exactly one level."""
        return "price" in self._usual.template.names

    def trades(self, symbol: str, trades: Sequence[Trade], time_ns: int) -> bytes:
        """Return a message of trades, which are given oldest first."""
        rows = [
            _values(symbol, number, time_ns)
            | {"trade_id": str(number), "trade_number": number, "price": price, "amount": amount, "is_buy": is_buy}
            for number, price, amount, is_buy in trades
        ]
        return self._usual.template.write(rows[::-1] if self._usual.channel.is_newest_first else rows)

    def levels(self, symbol: str, number: int, sides: Sequence[Sequence[Level]], time_ns: int) -> bytes:
        """Return a quote, or a book's update."""
        values = _values(symbol, number, time_ns) | _side_values(sides)
        for name, levels in zip(("bid", "ask"), sides, strict=True):
            for price, amount in levels[:1]:
                values |= {f"{name}_price": price, f"{name}_amount": amount}
                values |= {"price": price, "amount": amount, "is_buy": name == "bid"}
        return self._usual.template.write([values])

    def snapshot(self, symbol: str, number: int, sides: Sequence[Sequence[Level]], time_ns: int) -> bytes:
        """Return a whole book."""
        values = _values(symbol, number, time_ns) | _side_values(sides) | {"is_snapshot": True}
        return self._snapshot.template.write([values])


def _values(symbol: str, number: int, time_ns: int) -> dict[str, object]:
    times = {"time_ns": time_ns, "sent_ns": time_ns}
    flags = {"is_snapshot": False, "is_block": False}
    return {"symbol": symbol, "sequence": number, "previous": number - 1, **times, **flags}


def _side_values(sides: Sequence[Sequence[Level]]) -> dict[str, object]:
    return {name: [tuple(level) for level in levels] for name, levels in zip(("bids", "asks"), sides, strict=True)}
