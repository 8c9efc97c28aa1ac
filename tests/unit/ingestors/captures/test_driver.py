"""The offline driver applies the live engines' rules."""

from ingestors.captures.driver import OfflineMessages
from ingestors.feeds.engine.ordering import InOrder
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.v1.book_pb2 import Quote


def test_a_quote_that_is_dated_an_hour_back_proves_no_time():
    rows = []
    messages = OfflineMessages("quote", InOrder, lambda body: rows.append(Quote.FromString(body)))
    for index, delay_ns in enumerate([5, 5, HOUR_NS, 5, 5]):
        now_ns = (1_750_000_000 + index) * SECOND_NS
        messages.on_messages([Quote(timestamp=now_ns - delay_ns, received_at=now_ns, sequence=index + 1)], now_ns)
    numbers = {row.sequence: row.number for row in rows}
    assert numbers[2] == numbers[1] + 1
    assert numbers[2] + 1 not in numbers.values()
    assert numbers[5] == numbers[4] + 1
