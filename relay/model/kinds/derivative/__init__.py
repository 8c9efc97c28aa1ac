"""Derivative tickers: mark and index price, funding and open interest."""

from relay.model.kinds.derivative.value import DerivativeTicker
from relay.model.kinds.kind import Kind
from relay.protocol.v1 import contract_pb2

KIND = Kind(
    "derivative",
    0x33,
    contract_pb2.DerivativeTicker,
    "market-quote",
    __name__,
    is_repaired=False,
    has_state=True,
    value=DerivativeTicker,
    of_contracts=True,
    may_be_undated=True,
)
