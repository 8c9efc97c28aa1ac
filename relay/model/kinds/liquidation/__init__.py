"""Liquidations: positions that the exchange has closed."""

from relay.model.kinds.kind import Kind
from relay.model.kinds.liquidation.value import Liquidation
from relay.protocol.v1 import contract_pb2

KIND = Kind(
    "liquidation",
    0x34,
    contract_pb2.Liquidation,
    "market-quote",
    __name__,
    is_repaired=False,
    value=Liquidation,
    of_contracts=True,
)
