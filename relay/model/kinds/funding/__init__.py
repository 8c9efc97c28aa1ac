"""Funding settlements. They are fetched like candles, and have no live feed."""

from relay.model.kinds.funding.value import Funding
from relay.model.kinds.kind import Kind
from relay.protocol.v1 import contract_pb2

KIND = Kind(
    "funding",
    0x35,
    contract_pb2.Funding,
    "market-quote",
    __name__,
    is_repaired=False,
    value=Funding,
    of_contracts=True,
    no_feed="funding() fetches past settlements, and the kind derivative has the current rate",
    row_seconds=3_600,
)
