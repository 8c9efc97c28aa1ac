"""The offline driver applies the live engines' rules."""

import json
from unittest.mock import Mock

from ingestors.captures.driver import OfflineMessages
from ingestors.feeds.engine.ordering import InOrder
from relay.files.captures import CaptureOptions, read_captures
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.v1.book_pb2 import BookUpdate, Quote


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


def test_a_captured_book_goes_on_after_it_was_crossed_for_seconds_without_an_update(tmp_path):
    start = 1_750_000_000
    snapshot = {"lastUpdateId": 100, "bids": [["99", "1"]], "asks": [["101", "1"]]}
    lines = [
        f"wss://binance.invalid/stream?streams=btcusdt@depth <-> {start}.0",
        f"https://binance.invalid/api/v3/depth?symbol=BTCUSDT -> {start + 1}.0: {json.dumps(snapshot)}",
    ]
    changes = [(1, "99", "2"), (2, "102", "1"), (8, "102", "0"), *((9 + n, "99", str(3 + n)) for n in range(200))]
    for sequence, (seconds, *bid) in enumerate(changes, 101):
        data = {"e": "depthUpdate", "E": (start + seconds) * 1_000, "s": "BTCUSDT", "U": sequence, "u": sequence}
        frame = {"stream": "btcusdt@depth", "data": data | {"b": [bid], "a": []}}
        lines.append(f"{start + seconds}.1: {json.dumps(frame, separators=(',', ':'))}")
    (tmp_path / "capture").write_text("\n".join([*lines, ""]))
    sink = Mock()
    read_captures([tmp_path / "capture"], CaptureOptions(), sink)
    assert sequence in {BookUpdate.FromString(call.args[2]).sequence for call in sink.on_row.call_args_list}
