"""The registry of data kinds refuses what would break the wire, and the archive decodes any kind."""

import pickle
from dataclasses import replace
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.model.kinds.kind import Record
from relay.model.kinds.registry import GAP, TICK, check_kinds
from relay.protocol.v1 import market_pb2
from spark_jobs.sink import decode
from tests.toy.bid import KIND, Bid

BTC, T0 = "BTC/USD.TOY", 1_700_000_000 * 10**9


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"name": "ohlc"}, "a free name"),
        ({"name": "a|b"}, "a free name"),
        ({"type_id": 0x05}, "a free type id"),
        ({"message": market_pb2.OHLC}, "the fields"),
        ({"log_topic": "market-tick"}, "a log topic other than"),
        ({"published_by": "tick"}, "a feed of its own"),
    ],
)
def test_a_kind_that_does_not_fit_is_refused(change, expected):
    assert list(check_kinds([TICK, GAP, KIND])) == ["tick", "gap", "bid"]
    with pytest.raises(SettingsError, match=f"tests.toy.bid to have {expected}"):
        check_kinds([TICK, GAP, replace(KIND, **change)])


def test_a_record_has_its_columns_as_attributes_and_a_kind_is_pickled_by_name():
    record = Record(KIND, Bid(ticker=BTC, timestamp=T0, bid="1.50"))
    assert (record.ticker, record.time_ns, record.bid) == (BTC, T0, Decimal("1.5"))
    assert not hasattr(record, "ask")
    assert pickle.loads(pickle.dumps(KIND)) is KIND


def test_a_message_that_fits_no_column_is_quarantined_alone(monkeypatch):
    good = {"ticker": BTC, "timestamp": T0, "number": 5, "bid": "1.5"}
    wrong = [
        {"bid": "x"},
        {"bid": "0." + "1" * 19},
        {"received_at": 2**63},
        {"timestamp": 5},
        {"ticker": "ETH/USD.TOY"},
    ]
    messages = [Bid(**good), *(Bid(**good | change) for change in wrong), market_pb2.Tick(ticker=BTC)]
    # The toy kind is not in this process's registry, so its records cannot be parsed by their type id.
    monkeypatch.setattr(decode, "messages_of", lambda record: [messages[record.offset]])
    rows = [{"topic": "t", "partition": 0, "offset": at, "key": BTC.encode(), "value": b""} for at in range(7)]
    decoded = decode.decode_records(pa.Table.from_pylist(rows), [KIND], seen_at_us=0)
    assert decoded.quarantine["offset"].to_pylist() == [1, 2, 3, 4, 5, 6]
    [row] = decoded.rows["bids"].to_pylist()
    assert Bid(**KIND.storage.series_fields(row)) == messages[0]
