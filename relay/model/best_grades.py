"""The best grade that a recording of each exchange and data kind can reach."""

from __future__ import annotations

from relay.model.exchanges import EXCHANGES, MarketGroup, facts_of
from relay.model.grades import BOOK_GRADES, Grade
from relay.model.kinds.registry import BOOK, QUOTE, TICK

__all__ = ["best_grade"]


def best_grade(exchange: str, group: MarketGroup, kind: str) -> Grade:
    """Return the best grade of a live feed's time, if the market's book is recorded too.

    Fetched pages of trades are proved even where the feed's trades are only checked.
    """
    facts = facts_of(exchange)
    if kind == TICK.name:
        # An exchange without an adapter goes through ccxt, whose feed numbers the trades itself.
        has_consecutive_ids = exchange in EXCHANGES and group not in facts.local_numbers
        return Grade.PROVED if has_consecutive_ids else Grade.CHECKED
    if facts.books is None or kind not in (BOOK.name, QUOTE.name):
        return Grade.RECEIVED
    if kind == BOOK.name or facts.has_quotes_from_books:
        return BOOK_GRADES.get(facts.books, Grade.RECEIVED)
    is_comparable = facts.has_shared_sequences or (group, kind) not in facts.undated
    return Grade.CHECKED if is_comparable else Grade.RECEIVED
