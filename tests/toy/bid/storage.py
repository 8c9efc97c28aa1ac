"""``market.bids``."""

from relay.model.kinds.storage import STORED_NUMBER, required, series
from relay.model.scaled import parse_number, plain_text

STORAGE = series(
    "bids",
    [required("bid", STORED_NUMBER)],
    to_row=lambda message: {"bid": parse_number(message.bid)},
    to_fields=lambda row: {"bid": plain_text(row["bid"])},
)
