"""A whole data kind in one folder. A real kind's message is in ``proto/``; this one is built here."""

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from relay.model.kinds.kind import Kind
from relay.protocol.v1 import common_pb2

_FIELDS = {"ticker": "STRING", "timestamp": "UINT64", "received_at": "UINT64", "number": "SINT64", "bid": "STRING"}
_STAMP = {"name": "stamp", "number": 15, "type_name": "." + common_pb2.PublishStamp.DESCRIPTOR.full_name}
_OWN = [{"name": name, "number": at, "type": f"TYPE_{kind}"} for at, (name, kind) in enumerate(_FIELDS.items(), 1)]
_FILE = descriptor_pb2.FileDescriptorProto(
    name="toy.proto",
    package="toy",
    syntax="proto3",
    dependency=[common_pb2.DESCRIPTOR.name],
    message_type=[{"name": "Bid", "field": [*_OWN, _STAMP]}],
)
Bid = message_factory.GetMessageClass(
    descriptor_pool.Default().AddSerializedFile(_FILE.SerializeToString()).message_types_by_name["Bid"]
)

KIND = Kind("bid", 0xF0, Bid, "market-bid", __name__)
