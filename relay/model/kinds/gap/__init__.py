"""Trades that a feed has missed."""

from relay.model.kinds.kind import Kind
from relay.protocol.v1 import market_pb2

KIND = Kind("gap", 0x0D, market_pb2.Gap, "market-tick", __name__, published_by="tick")
