"""Candles of a contract's index price. They are fetched or imported, and never mix with the market's own bars."""

from relay.model.kinds.candles.value import FETCHED_SECONDS, PriceCandle
from relay.model.kinds.kind import Kind
from relay.protocol.v1 import contract_pb2

KIND = Kind(
    "index",
    0x38,
    contract_pb2.IndexCandle,
    "market-quote",
    __name__,
    is_repaired=False,
    value=PriceCandle,
    of_contracts=True,
    no_feed="index_candles() fetches past candles, and the kind derivative has the current price",
    row_seconds=FETCHED_SECONDS,
)
