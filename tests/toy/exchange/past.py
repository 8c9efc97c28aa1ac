"""Past bids: the price of the first trade at or after each minute."""

from ingestors.exchanges.past.grid import GridPages
from relay.model.kinds.kind import time_number
from tests.toy.bid import Bid


def open_past_bids(_context, rest):
    async def page(listing, within):
        rows = (await rest.host.get("/trades", {"market": listing.native_symbol, "time": within.start_ns})).json
        return [Bid(timestamp=within.start_ns, number=time_number(within.start_ns), bid=row[2]) for row in rows[:1]]

    return [GridPages(page, step_seconds=60, page_rows=1)]
