"""What the relay reports about itself."""

from __future__ import annotations

from dataclasses import dataclass

from relay.protocol.envelope import SBE_VERSION, VERSION
from relay.protocol.v1 import common_pb2, request_pb2

__all__ = ["RelayInfo"]

_ENCODINGS = {VERSION: "protobuf", SBE_VERSION: "sbe"}
_NAMES = {number: name.lower() for name, number in common_pb2.Transport.Kind.items()}


@dataclass(frozen=True, slots=True)
class RelayInfo:
    """Answer to a probe.

    Attributes:
        relay_epoch: random for each start of the relay.
        manager_available: whether requests can be served now.
        catalog_uri, catalog_name, warehouse, object_store_endpoint: where the tables are.
        server_time_ns: the relay's clock.
        transports: the transports of market data that the relay offers: ``tcp``, ``shm``, ``udp``.
        encodings: the encodings that it offers in shared memory: ``protobuf``, ``sbe``.
        is_simulated: prices are simulated, except imported rows and those of ``recorded_ticker``.
        lacks_notifier: the platform is known to run no notifier of its own.
    """

    relay_epoch: int
    protocol_versions: tuple[int, ...]
    manager_available: bool
    catalog_uri: str
    catalog_name: str
    warehouse: str
    object_store_endpoint: str
    server_time_ns: int
    transports: tuple[str, ...] = ("tcp",)
    encodings: tuple[str, ...] = ("protobuf",)
    events_port: int = 0
    readers: tuple[str, ...] = ()
    is_simulated: bool = False
    recorded_ticker: str = ""
    lacks_notifier: bool = False

    def simulates(self, ticker: str) -> bool:
        """Return whether a ticker's prices are simulated, unless they were imported."""
        return self.is_simulated and ticker != self.recorded_ticker

    @classmethod
    def of(cls, reply: request_pb2.ProbeReply) -> RelayInfo:
        """Convert a protobuf message."""
        return cls(
            relay_epoch=reply.relay_epoch,
            protocol_versions=tuple(reply.protocol_versions),
            manager_available=reply.manager_available,
            catalog_uri=reply.catalog_uri,
            catalog_name=reply.catalog_name,
            warehouse=reply.warehouse,
            object_store_endpoint=reply.object_store_endpoint,
            server_time_ns=reply.server_time,
            transports=tuple(dict.fromkeys(_NAMES[one.kind] for one in reply.transports if one.kind in _NAMES)),
            encodings=_encodings(reply),
            events_port=reply.events_port,
            readers=tuple(reply.readers),
            is_simulated=reply.is_simulated,
            recorded_ticker=reply.recorded_ticker,
            lacks_notifier=reply.lacks_notifier,
        )


def _encodings(reply: request_pb2.ProbeReply) -> tuple[str, ...]:
    reported = {version for transport in reply.transports for version in transport.record_versions}
    return tuple(name for version, name in _ENCODINGS.items() if version in (reported or {VERSION}))
