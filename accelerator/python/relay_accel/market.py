"""Converts market messages between protobuf and SBE records, without creating Python objects.

::

    0        1                                     9
    +--------+-------------------------------------+-------+--------------------------+
    |  0x02  | u16 block_length, template, 2, 0    | block | texts: u16 length, UTF-8 |   little-endian
    +--------+-------------------------------------+-------+--------------------------+

The template id is the platform's type id: 4 Tick, 5 OHLC, 13 Gap, 30 Heartbeat; 256 defines a ticker's number. Blocks:
proto/spec/0018; schema: proto/market.xml; messages: proto/relay/protocol/v1/market.proto.

Protobuf is parsed by the rules of ``google.protobuf`` (upb). The last of a duplicated field wins, nested messages are
merged, and numbers are truncated to their width. Unknown fields, groups, and fields with the wrong wire type are
skipped. The same input is refused as by ``FromString``, and the output equals that of ``SerializeToString``.

Invalid bytes raise :class:`relay_accel.sbe.DecodeError`. A message that does not fit SBE raises
:class:`relay_accel.sbe.EncodeError`; send it as protobuf. A call takes a few tenths of a microsecond. Example::

    symbol_ids = {"BTC/USDT.BINANCE": 1}
    record = market.to_sbe_by(4, body, symbol_ids)  # None if the ticker has no number: send market.define(…) first
    type_id, body = market.to_protobuf_by(record, {1: "BTC/USDT.BINANCE"})
"""

from __future__ import annotations

from relay_accel._native import market_define as define
from relay_accel._native import market_head as head
from relay_accel._native import market_ticker as ticker
from relay_accel._native import market_to_protobuf as to_protobuf
from relay_accel._native import market_to_protobuf_by as to_protobuf_by
from relay_accel._native import market_to_sbe as to_sbe
from relay_accel._native import market_to_sbe_by as to_sbe_by

__all__ = ["define", "head", "ticker", "to_protobuf", "to_protobuf_by", "to_sbe", "to_sbe_by"]
