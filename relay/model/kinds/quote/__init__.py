"""Quotes: the best bid and ask."""

from relay.model.kinds.kind import Kind
from relay.model.kinds.quote.value import Quote
from relay.protocol.v1 import book_pb2

KIND = Kind(
    "quote",
    0x32,
    book_pb2.Quote,
    "market-quote",
    __name__,
    is_repaired=False,
    has_state=True,
    value=Quote,
    may_be_undated=True,
)
