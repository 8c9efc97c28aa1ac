"""Order books: snapshots, and the deltas between them."""

from relay.model.kinds.book.value import BookUpdate
from relay.model.kinds.kind import Kind
from relay.protocol.v1 import book_pb2

KIND = Kind(
    "book",
    0x31,
    book_pb2.BookUpdate,
    "market-book",
    __name__,
    is_repaired=False,
    has_state=True,
    value=BookUpdate,
    rule_module="relay.model.books.rule",
)
