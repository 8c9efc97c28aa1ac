"""The sink reads record batches by column in the accelerator, or by message without it: the rows are the same."""

from unittest import mock

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.protocol.record_batch import encode_record_batch
from relay.protocol.v1 import book_pb2, market_pb2
from spark_jobs.sink import record_batches
from spark_jobs.sink.decode import decode_records

pytest.importorskip("relay_accel._native")

BTC = "BTC/USDT.BYBIT"
T0 = 1_700_000_000_123_456_789
SHARED = {"ticker": BTC, "timestamp": T0, "received_at": T0 + 1, "price_decimals": 2, "amount_decimals": 8}
SOUND = {
    "quote": book_pb2.Quote(**SHARED, number=5, sequence=0, bid_price=7, bid_amount=1, ask_price=9, ask_amount=2),
    "book": book_pb2.BookUpdate(**SHARED, number=5, sequence=3, bid_prices=[70, -1], bid_amounts=[1, 0]),
    "tick": market_pb2.Tick(**SHARED, trade_id="5", price=7, amount=1, exchange_trade_id="a-1", flags={}),
}
KINDS = {kind.name: kind for kind in (QUOTE, BOOK, TICK)}
NUMBERS = st.sampled_from([0, 1, 2, 18, 19, 40, 2**31 - 1, 2**32 - 1, T0, 2**63 - 1, 2**64 - 1, -1, -(2**63)])


def values_of(field):
    if field.is_repeated:
        return st.lists(NUMBERS, max_size=3)
    if field.type == field.TYPE_STRING:
        return st.sampled_from(["", BTC, "ETH/USDT.BYBIT", "7", "007", "-7", "9" * 19, "é"])
    return st.booleans() if field.type == field.TYPE_BOOL else NUMBERS


@st.composite
def bodies(draw, name):
    """A sound message, one with other values, or one with damaged bytes."""
    message = type(SOUND[name])()
    message.CopyFrom(SOUND[name])
    plain = [field for field in message.DESCRIPTOR.fields if field.message_type is None]
    for field in draw(st.lists(st.sampled_from(plain), max_size=2)):
        try:
            message.MergeFrom(type(message)(**{field.name: draw(values_of(field))}))
        except ValueError:
            message.ClearField(field.name)
    body = message.SerializeToString()
    if draw(st.integers(0, 5)) < 5:
        return body
    at = draw(st.integers(0, len(body)))
    return body[:at] + draw(st.binary(max_size=3)) + body[at + draw(st.integers(0, 2)) :]


def decoded(kind, values):
    records = pa.table(
        {
            "topic": [kind.log_topic] * len(values),
            "partition": pa.array([0] * len(values), pa.int32()),
            "offset": pa.array(range(len(values)), pa.int64()),
            "key": [BTC.encode()] * len(values),
            "value": values,
        }
    )
    rows, spans, quarantine = decode_records(records, [kind], seen_at_us=1)
    tables = {**rows, "spans": spans, "quarantine": quarantine}
    return {name: sorted(table.to_pylist(), key=repr) for name, table in tables.items()}


@pytest.mark.parametrize("name", KINDS)
@given(data=st.data())
def test_any_batch_gives_the_same_rows_and_the_same_quarantine(name, data):
    kind = KINDS[name]
    batches = data.draw(st.lists(st.lists(bodies(name), min_size=1, max_size=3), min_size=1, max_size=4))
    values = [encode_record_batch(kind.type_id, batch) for batch in batches]
    found = decoded(kind, values)
    with mock.patch.object(record_batches, "columns_of_records", side_effect=ImportError):
        assert found == decoded(kind, values)


@pytest.mark.parametrize("name", KINDS)
def test_what_ingestors_write_becomes_no_python_message(name):
    kind = KINDS[name]
    value = encode_record_batch(kind.type_id, [SOUND[name].SerializeToString()] * 3)
    with mock.patch("spark_jobs.sink.decode.messages_of", side_effect=AssertionError):
        assert len(decoded(kind, [value])[kind.storage.table]) == 3
