"""Finds the trades that a stream has skipped, where they have local numbers but the exchange also counts them."""

from __future__ import annotations

from collections.abc import Sequence

from ingestors.feeds.engine.values import BadMessage, Trades

__all__ = ["SkippedIdDetector"]


class SkippedIdDetector:
    """Follows each market's counter. A skipped count interrupts the feed, which then fetches what it lacks.

    Args:
        counts: where it keeps each ticker's last count, if lanes advance that too.
    """

    def __init__(self, counts: dict[str, int] | None = None) -> None:
        self._counts = {} if counts is None else counts

    def checked(self, event: Trades, counts: Sequence[int]) -> Sequence[Trades | BadMessage]:
        """Return a message's trades, with a ``BadMessage`` at each place where some are missing."""
        ticker = event.ticker
        last = self._counts.get(ticker, min(counts))
        self._counts[ticker] = max(counts)
        if max(counts) - last <= 1:
            return (event,)
        found: list[Trades | BadMessage] = []
        ordered = sorted(zip(counts, event.trades, strict=True), key=lambda pair: pair[0])
        start = 0
        for index, (count, _) in enumerate(ordered):
            if count > last + 1 and not (event.is_snapshot and index):
                if start < index:
                    found.append(Trades(ticker, [trade for _, trade in ordered[start:index]]))
                found.append(BadMessage(ticker, f"expected the trade {last + 1}, found {count}", is_skipped=True))
                start = index
            last = max(last, count)
        if not start:
            return (*found, event)
        return (*found, Trades(ticker, [trade for _, trade in ordered[start:]]))

    def forget(self, ticker: str) -> None:
        """Note that a market's next trade need not follow its last."""
        self._counts.pop(ticker, None)
