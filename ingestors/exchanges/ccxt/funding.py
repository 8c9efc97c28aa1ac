"""An exchange's funding history through ccxt."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from ingestors.engine.values import Listing
from ingestors.exchanges.ccxt.rest import CcxtAdapter
from ingestors.exchanges.definition import AdapterContext, RestSide
from ingestors.exchanges.numbers import number, whole
from ingestors.exchanges.past.funding import FundingPages
from ingestors.fetch.engine.funding import Settlement
from relay.model.periods import MILLISECOND_NS
from relay.model.ranges import Range
from relay.model.times import from_unit

__all__ = ["CcxtFunding"]


@dataclass(frozen=True, slots=True)
class CcxtFunding:
    """Opens the source of the kind ``funding``, for an adapter from ``rest_through_ccxt``.

    Attributes:
        page_rows, usual_hours: see :class:`~ingestors.exchanges.past.funding.FundingPages`.
        end: the parameter that ends the range.
        rate: the response field with the funding rate, if ccxt reads a different field.
    """

    page_rows: int
    usual_hours: int = 8
    end: str = "until"
    rate: str = ""

    def __call__(self, _context: AdapterContext[Any], rest: RestSide) -> list[FundingPages]:
        return [FundingPages(partial(self.page, cast("CcxtAdapter", rest.adapter)), self.page_rows, self.usual_hours)]

    async def page(self, adapter: CcxtAdapter, listing: Listing, within: Range) -> Sequence[Settlement]:
        """Return the settlements of a range, and perhaps those at its edges."""
        since_ms = within.start_ns // MILLISECOND_NS - 1
        end = {self.end: within.end_ns // MILLISECOND_NS + 1}
        rows = await adapter.call("fetch_funding_rate_history", listing.native_symbol, since_ms, self.page_rows, end)
        return [
            Settlement(from_unit(whole(row["timestamp"]), "ms"), number(row["info"].get(self.rate, row["fundingRate"])))
            for row in rows
        ]
