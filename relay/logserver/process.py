"""Composition root of the log server. Native threads serve the clients; this one reports and reloads the users."""

from __future__ import annotations

import signal
import threading
import time
from contextlib import ExitStack
from dataclasses import fields, replace

import structlog

from relay.access.admin import Admin
from relay.access.folder import KeysFolder
from relay.config.descriptors import allow_descriptors
from relay.errors import SettingsError, StorageError
from relay.logserver.settings import EventLogSettings
from relay.logserver.users import build_log_users
from relay.observability import Counters, StatusServer, new_counters, watch_parent
from relay.observability.hosts import is_loopback
from relay_accel import AccelError, ArgumentError
from relay_accel.log import Log, Server, ServerOptions

__all__ = ["run_log_server"]

_LOG = structlog.get_logger()
_POLL_INTERVAL_S = 0.25
_DESCRIPTORS = 1 << 22
_WARNING_BY_EVENT = {
    "damage_found": "has skipped damaged records",
    "records_lost": "has lost records",
    "offsets_skipped": "may have lost records in a power cut",
    "write_refused": "has refused writes",
}
_AUDIT_ACTION_BY_EVENT = {
    "login_succeeded": "login",
    "login_failed": "refused",
    "login_required": "refused",
    "request_denied": "refused",
}


def run_log_server(settings: EventLogSettings, *, parent_pid: int | None = None) -> None:
    """Serve until SIGTERM, SIGINT or the parent's death.

    Raises:
        SettingsError: a setting is wrong, or a port is taken.
        StorageError: the folder is in use or damaged.
    """
    stopping = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    watch_parent(parent_pid, stopping.set)
    allow_descriptors(_DESCRIPTORS)
    try:
        with ExitStack() as opened:
            _run(settings, stopping, opened)
    except AccelError as error:
        raise (SettingsError if isinstance(error, ArgumentError) else StorageError)(str(error)) from error
    _LOG.info("eventlog_stopped")


def _open_keys(settings: EventLogSettings) -> KeysFolder | None:
    keys = settings.open_keys()
    for host in (settings.host, settings.transport_host, settings.status_address):
        if keys is None and not (settings.trusted_network or host == "localhost" or is_loopback(host)):
            raise SettingsError(
                f"expected keys for {host!r}, which other machines can reach; run `relay keys init` and "
                "set RELAY_KEYS, or bind 127.0.0.1"
            )
    if keys is not None:
        _allow_new_topics(keys)
    return keys


def _allow_new_topics(keys: KeysFolder) -> None:
    try:
        if topics := Admin(keys, "eventlog").allow_new_topics():
            _LOG.info("ingestor_allowed_new_topics", topics=topics)
    except SettingsError as error:
        # The other topics still work, and a recording reports the records that are refused.
        advice = "run `relay keys init --if-missing` where the keys can be written"
        _LOG.error("ingestor_lacks_new_topics", error=str(error), advice=advice)


def _run(settings: EventLogSettings, stopping: threading.Event, opened: ExitStack) -> None:
    keys = _open_keys(settings)
    table = keys.table() if keys else None
    defaults = {"relay.sync": settings.sync, **settings.topic_defaults}
    log = opened.enter_context(
        Log(
            settings.folder,
            topic_defaults=defaults,
            index_cache=settings.index_cache,
            cleanup_interval=settings.cleanup_seconds,
        )
    )
    options = ServerOptions(**{field.name: getattr(settings, field.name) for field in fields(ServerOptions)})
    server = log.serve(options, users=build_log_users(table) if table else None)
    servers = [server]
    transports = None
    if settings.transport_ports:
        # Imported on demand: asyncio and TLS would lengthen every start.
        from relay.logserver.transports.running import Transports

        # The transports get a separate server, which advertises the TLS address and has its own connection limits.
        inner = replace(options, host="127.0.0.1", port=0, shards="auto")
        inner = replace(inner, advertised_host=settings.server_names[0], advertised_port=settings.tls_port)
        servers.append(log.serve(inner, users=build_log_users(table) if table else None))
        transports = Transports(settings, servers[1].ports[0], keys, opened)
    counters, shared = new_counters("eventlog", shared_memory=settings.shared_memory)
    if shared is not None:
        opened.callback(shared.close)
    troubles: dict[str, str] = {}
    _report_metrics_and_events(log, servers, counters, keys, troubles)
    status = StatusServer(
        address=settings.status_address,
        hosts=settings.status_hosts,
        keys=keys,
        port=settings.status_port,
        counters=counters,
        status=lambda: _status(log, server) | {"warnings": list(troubles.values())},
        disk=settings.folder,
    )
    opened.callback(status.close)
    _LOG.info("eventlog_started", address=server.address, shards=len(server.ports), folder=str(settings.folder))
    while (
        all(part.is_running for part in servers)
        and (not transports or transports.is_running)
        and not stopping.wait(_POLL_INTERVAL_S)
    ):
        if keys is not None and keys.table() is not table:
            table = keys.table()
            for one in servers:
                one.set_users(build_log_users(table))
        if transports:
            for name, value in transports.stats().items():
                counters.set(f"eventlog.{name}", value)
        _report_metrics_and_events(log, servers, counters, keys, troubles)
    _report_metrics_and_events(log, servers, counters, keys, troubles)
    if not stopping.is_set():
        raise StorageError("a shard or a transport of the log server has stopped; start the server again")


def _status(log: Log, server: Server) -> dict[str, object]:
    topics = {topic.name: [partition._asdict() for partition in topic.partitions] for topic in log.topics()}
    return {"ready": server.is_running, "ports": server.ports, "clients": server.clients(), "topics": topics}


def _report_metrics_and_events(
    log: Log, servers: list[Server], counters: Counters, keys: KeysFolder | None, troubles: dict[str, str]
) -> None:
    gauges = {
        "connections_open": sum(len(server.clients()) for server in servers),
        "pool_bytes": sum(server.pool_bytes for server in servers),
    }
    for name, value in (log.stats() | gauges).items():
        counters.set("eventlog." + name.replace("_", "."), value)
    for event, detail in log.take_events():
        (_LOG.info if event == "login_succeeded" else _LOG.warning)(event, detail=detail)
        if event in _WARNING_BY_EVENT:
            at = time.strftime("%FT%TZ", time.gmtime())
            troubles[event] = f"the event log {_WARNING_BY_EVENT[event]}, last at {at}: {detail}"
        if keys is not None and event in _AUDIT_ACTION_BY_EVENT:
            caller, _, reason = detail.partition(": ")
            who, _, address = caller.rpartition(" from ")
            keys.audit.report(
                _AUDIT_ACTION_BY_EVENT[event], who=who, address=address, port="eventlog", detail=reason or event
            )
    if keys is not None:
        keys.audit.flush()
