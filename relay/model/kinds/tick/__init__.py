"""Trades. For speed, the ingestor, the sink and the SDK each have a path of their own for them."""

from relay.model.kinds.kind import Kind
from relay.protocol.v1 import market_pb2

KIND = Kind("tick", 0x04, market_pb2.Tick, "market-tick", __name__, rule_module=f"{__name__}.rule")
