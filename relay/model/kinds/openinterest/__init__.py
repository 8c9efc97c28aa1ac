"""Past open interest. It is fetched or imported; the live value is part of the derivative ticker."""

from relay.model.kinds.kind import Kind
from relay.model.kinds.openinterest.value import SAMPLE_SECONDS, OpenInterest
from relay.protocol.v1 import contract_pb2

KIND = Kind(
    "openinterest",
    0x36,
    contract_pb2.OpenInterest,
    "market-quote",
    __name__,
    is_repaired=False,
    value=OpenInterest,
    of_contracts=True,
    no_feed="open_interest() fetches past values, and the kind derivative has the current one",
    row_seconds=SAMPLE_SECONDS,
)
