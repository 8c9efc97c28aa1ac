"""Composition root of the gateway process."""

from __future__ import annotations

import secrets
import signal
import threading
from contextlib import ExitStack
from functools import partial

import structlog

from relay.config.descriptors import OWN_DESCRIPTORS, allow_descriptors
from relay.errors import SettingsError
from relay.gateway.engine.router import GatewayEngine, GatewayFacts
from relay.gateway.events import EventPort
from relay.gateway.loop import GatewayLoop
from relay.gateway.settings import GatewaySettings
from relay.observability import StatusServer, new_counters, watch_parent
from relay.observability.shared_counters import SHARED_MEMORY_OFF
from relay.protocol.envelope import EnvelopeLimits
from relay.transport import ClientBroadcast, Waker, new_context
from relay.transport.authenticator import Authenticator
from relay.transport.udp import UdpPublisher, host_of

__all__ = ["run_gateway"]

_LOG = structlog.get_logger()


def run_gateway(settings: GatewaySettings, *, parent_pid: int | None = None) -> int:
    """Run the gateway until SIGTERM, SIGINT or the parent's death; returns the exit code.

    Raises:
        SettingsError: an address cannot be bound.
    """
    with ExitStack() as opened:
        return _run(_restrict_udp_topics(settings), parent_pid, opened)


def _restrict_udp_topics(settings: GatewaySettings) -> GatewaySettings:
    """Return the settings with UDP limited to ``udp_topics`` if keys are in use: it has no encryption or checks."""
    group = settings.udp_group if settings.udp_topics else ""
    if settings.keys_folder is None or (group == settings.udp_group and not settings.udp_unicast_clients):
        return settings
    _LOG.warning("udp_off", advice="with keys, UDP unicast is off, and multicast needs the setting udp_topics")
    return settings.model_copy(update={"udp_group": group, "udp_unicast_clients": 0})


def _run(settings: GatewaySettings, parent_pid: int | None, opened: ExitStack) -> int:
    waker = Waker()
    stopping = threading.Event()
    counters, shared = new_counters("gateway", shared_memory=settings.shared_memory)
    relay_epoch = secrets.randbits(63)
    # The authenticator holds a second descriptor for each connection.
    _raise_descriptor_limit(settings.connections_max * (2 if settings.keys_folder else 1))
    broadcast = _open_broadcast(settings, relay_epoch)
    if broadcast is not None:
        opened.callback(broadcast.close)
    udp = _open_udp(settings, relay_epoch, broadcast)
    if udp is not None:
        opened.callback(udp.close)
    events = EventPort(settings, counters, stopping.set)
    opened.callback(events.close)
    facts = GatewayFacts(
        relay_epoch=relay_epoch,
        source_id=settings.source_id,
        events_port=events.port,
        readers=settings.readers,
        is_simulated=settings.simulated,
        recorded_ticker=settings.recorded_ticker,
        lacks_notifier=settings.lacks_notifier,
        catalog_uri=settings.catalog_uri,
        catalog_name=settings.catalog_name,
        warehouse=settings.warehouse,
        object_store_endpoint=settings.object_store_endpoint,
        address=settings.subscribe_endpoint,
        broadcast_name=broadcast.name if broadcast is not None else "",
        host_id=broadcast.host_id if broadcast is not None else "",
        udp_group=settings.udp_group,
        udp_topics=settings.udp_topics,
        udp_source=udp.source if udp is not None else "",
        has_udp_unicast=settings.udp_unicast_clients > 0,
    )
    engine = GatewayEngine(facts, EnvelopeLimits(settings.request_bytes_max, settings.request_frames_max), counters.add)
    context = new_context(io_threads=settings.io_threads, sockets_max=settings.connections_max, key=settings.own_key())
    authenticator = Authenticator(context, settings.open_keys(), trusted_network=settings.trusted_network)
    loop = GatewayLoop(settings, engine, context, counters, broadcast=broadcast, udp=udp, authenticator=authenticator)

    def stop() -> None:
        stopping.set()
        waker.wake()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop())
    watch_parent(parent_pid, stop)
    status = StatusServer(
        address=settings.status_address,
        hosts=settings.status_hosts,
        keys=settings.open_keys(),
        port=settings.status_port,
        counters=counters,
        status=lambda: {
            "ready": not stopping.is_set(),
            "relay_epoch": facts.relay_epoch,
            **authenticator.status(events.access_version),
            "in_flight": engine.in_flight,
            "native_forwarding": loop.is_native,
            "broadcast_bytes": broadcast.length if broadcast is not None else 0,
        },
    )
    _LOG.info("gateway_started", requests=settings.request_endpoint, subscribe=settings.subscribe_endpoint)
    try:
        loop.run(stopping.is_set, waker)
    finally:
        status.close()
        loop.close()
        context.term()
        waker.close()
        if shared is not None:
            shared.close()
    _LOG.info("gateway_stopped", in_flight=engine.in_flight)
    return 0


def _raise_descriptor_limit(connections_max: int) -> None:
    wanted = connections_max + OWN_DESCRIPTORS
    allowed = allow_descriptors(wanted)
    if allowed < wanted:
        advice = f"the system allows {max(allowed - OWN_DESCRIPTORS, 0)} connections; raise its limit (ulimit -Hn)"
        _LOG.warning("few_descriptors", allowed=allowed, wanted=wanted, advice=advice)


def _open_broadcast(settings: GatewaySettings, relay_epoch: int) -> ClientBroadcast | None:
    """Return the broadcast that local clients and UDP streams read; None if it is not needed or cannot be had."""
    create = partial(
        ClientBroadcast,
        relay_epoch,
        folder=settings.shared_memory,
        length=settings.client_broadcast_bytes,
        body_bytes_max=settings.published_bytes_max,
    )
    if settings.client_broadcast and settings.shared_memory != SHARED_MEMORY_OFF:
        try:
            return create()
        except LookupError as error:
            _LOG.info("no_client_broadcast", reason=str(error))
    try:
        return create(is_shared=False) if settings.uses_udp else None
    except LookupError as error:
        raise SettingsError(f"UDP needs the accelerator; run `make accelerator` or turn UDP off ({error})") from error


def _open_udp(settings: GatewaySettings, relay_epoch: int, broadcast: ClientBroadcast | None) -> UdpPublisher | None:
    if broadcast is None or not settings.uses_udp:
        return None
    interface = settings.udp_interface or host_of(settings.subscribe_endpoint)
    return UdpPublisher(
        broadcast,
        relay_epoch,
        group=settings.udp_group,
        interface=interface,
        clients_max=settings.udp_unicast_clients,
        patterns=settings.udp_topics,
    )
