"""Which processes make up the platform, with their commands and settings."""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

from relay.model.tickers import parse_ticker
from relay.supervisor.folder.data_folder import default_tick_record_format, market_model_of
from relay.supervisor.folder.event_log import log_folder, segment_bytes
from relay.supervisor.java import Java
from relay.supervisor.kafka_server import JAVA_ENVIRONMENT, KafkaServer
from relay.supervisor.part import ProcessSpec, guarded
from relay.supervisor.planning.managers import cluster_environment, local_managers
from relay.supervisor.settings import UpSettings
from relay.supervisor.spark_cluster import LocalSparkCluster

__all__ = ["archive_part", "part_settings", "platform_parts"]

RELAY = (sys.executable, "-c", "from relay.cli import main; main()")
_BATCH_RECORDS_PER_CORE = 15_000
_READER_BUFFER_BYTES = 64 * 1024 * 1024
"""The reader's buffer limit. It also gets smaller pages than a standalone reader, because it shares the machine."""


def platform_parts(
    settings: UpSettings,
    *,
    java: Java,
    kafka: KafkaServer | None,
    cluster: LocalSparkCluster | None = None,
    config_file: Path,
    parent_pid: int | None = None,
) -> list[ProcessSpec]:
    """Return the processes in start order. Without ``kafka``, the embedded log runs."""
    host = settings.host
    ports = settings.ports
    parent = ("--parent-pid", str(parent_pid or os.getpid()))
    sizing = settings.sizing()
    tuning = sizing.environment(os.environ)
    shared = {
        **tuning,
        "RELAY_CONFIG": str(config_file),
        "PYTHONUNBUFFERED": "1",
        "JAVA_HOME": str(java.home),
        **JAVA_ENVIRONMENT,
        **(cluster.environment if cluster else {}),
    }
    if not settings.live:
        # A proxy of the environment cannot reach the simulated exchange. The lower-case name takes precedence.
        exempt = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
        shared["no_proxy"] = exempt if exempt == "*" else ",".join(filter(None, (exempt, host)))

    def process(
        name: str, *arguments: str, status_port: int, health: str = "/health", stop_rank: int = 0
    ) -> ProcessSpec:
        url = f"http://{host}:{status_port}{health}"
        return ProcessSpec(name, (*RELAY, *arguments, *parent), ready_url=url, environment=shared, stop_rank=stop_rank)

    jobs = (*settings.jobs, *(("maintenance",) if settings.maintenance else ()))
    # Pass the cluster's URL only to the stream jobs, not in the shared settings file: they use all of its cores, so
    # batch jobs must run locally.
    master = ("--master", cluster.url) if cluster else ()
    level = () if settings.log_level == "INFO" else ("--log-level", settings.log_level)
    parts = [
        ProcessSpec(
            "kafka",
            guarded(*kafka.command(sizing.kafka_heap), parent_pid=parent_pid, disk=log_folder(settings)),
            ready_port=ports.kafka,
            environment={**tuning, **JAVA_ENVIRONMENT},
            stop_rank=2,
        )
        if kafka
        else process("eventlog", "eventlog", *level, status_port=ports.eventlog_status, stop_rank=2),
        *(cluster.parts() if cluster else ()),
        process("history", "job", *jobs, *master, *level, status_port=ports.history_status),
        process("gateway", "gateway", *level, status_port=ports.gateway_status, stop_rank=1),
        *(
            replace(
                process(one.name, "manager", status_port=one.status, stop_rank=1),
                environment=shared | cluster_environment(settings, one),
            )
            for one in local_managers(settings)
        ),
        replace(process("ingestor", "ingestor", status_port=ports.ingestor_status), hands_over=True),
    ]
    if settings.reader:
        parts.append(process("reader", "reader", status_port=ports.reader_status, stop_rank=1))
    if not settings.live:
        simulation = ["simulation", "--host", host, "--port", str(ports.simulation), "--seed", str(settings.seed)]
        simulation += ["--model", market_model_of(settings.data_folder)]
        if settings.replay_speed:
            simulation += ["--replay", str(settings.replay_file), "--live-speed", settings.replay_speed]
        elif settings.replay_file is not None:
            simulation += ["--replay", str(settings.replay_file), "--ticker", settings.replay_ticker]
            simulation += settings.replay_options.arguments()
        part = process("simulation", *simulation, status_port=ports.simulation, health="/control/health", stop_rank=1)
        # Keep the simulation running during a restart, like a real exchange, so that connections to it survive.
        parts.append(replace(part, is_kept=True))
    return parts


def archive_part(config_file: Path) -> ProcessSpec:
    """Return the low-priority process that writes the JVM class archive."""
    environment = {"RELAY_CONFIG": str(config_file), **JAVA_ENVIRONMENT}
    command = (*RELAY, "job", "class-archive", "--parent-pid", str(os.getpid()))
    return ProcessSpec("archive", command, environment=environment)


def part_settings(settings: UpSettings, *, jars: Path, archive: Path) -> dict[str, dict[str, Any]]:
    """Return the settings of every application, by TOML table."""
    host = settings.host
    ports = settings.ports
    data = settings.data_folder.resolve()
    catalog_uri = settings.tables().catalog_uri
    warehouse = settings.tables().warehouse
    bootstrap = f"{host}:{ports.kafka}"

    def at(port: int) -> str:
        return f"tcp://{host}:{port}"

    def managers(socket: str) -> str:
        return ",".join(at(getattr(manager, socket)) for manager in local_managers(settings))

    tables: dict[str, dict[str, Any]] = {
        "gateway": {
            "request_endpoint": at(ports.request),
            "subscribe_endpoint": at(ports.subscribe),
            "fast_path_endpoint": at(ports.fast_path),
            # Bind loopback: without keys, this port and the reader's refuse any other address.
            "events_endpoint": f"tcp://127.0.0.1:{ports.events}",
            "readers": [f"tcp://127.0.0.1:{ports.reader}"] if settings.reader else [],
            "manager_publish_endpoint": managers("publish"),
            "manager_request_endpoint": managers("request"),
            "catalog_uri": catalog_uri,
            "warehouse": warehouse,
            "status_address": host,
            "status_port": ports.gateway_status,
        },
        "manager": {
            "log_level": settings.log_level,
            "exchanges": list(settings.exchanges),
            "request_endpoint": at(ports.manager_request),
            "work_endpoint": at(ports.work),
            "notification_endpoint": at(ports.notification),
            "publish_endpoint": at(ports.manager_publish),
            "store_path": str(data / "manager" / "jobs.sqlite"),
            "log_bootstrap_servers": bootstrap,
            "catalog_uri": catalog_uri,
            "warehouse": warehouse,
            "status_address": host,
            "status_port": ports.manager_status,
        },
        "reader": {
            "log_level": settings.log_level,
            "endpoint": f"tcp://127.0.0.1:{ports.reader}",
            "catalog_uri": catalog_uri,
            "warehouse": warehouse,
            "buffer_bytes_max": _READER_BUFFER_BYTES,
            "page_rows": 100_000,
            "status_address": host,
            "status_port": ports.reader_status,
        },
        "ingestor": {
            "log_level": settings.log_level,
            "ingestor_id": "embedded",
            "exchanges": list(settings.exchanges),
            "broker_endpoint": managers("work"),
            "relay_endpoints": [at(ports.fast_path)],
            "tick_records": default_tick_record_format(data),
            "spill_path": str(data / "ingestor" / "spill"),
            "log_disk_path": str(log_folder(settings)),
            "address_folder": str(data / "run" / "address"),
            "log_bootstrap_servers": bootstrap,
            "status_address": host,
            "status_port": ports.ingestor_status,
        },
        "job": {
            "log_bootstrap_servers": bootstrap,
            "catalog_uri": catalog_uri,
            "warehouse": warehouse,
            "manager_notification_endpoint": managers("notification"),
            "manager_request_endpoint": managers("request"),
            "checkpoint_folder": str(data / "checkpoints"),
            "master": settings.spark_master,
            "jars_folder": str(jars),
            "status_address": host,
            "status_port": ports.history_status,
        },
        "client": {
            "host": host,
            "request_port": ports.request,
            "subscribe_port": ports.subscribe,
        },
    }
    if settings.event_log == "embedded":
        tables["eventlog"] = {
            "folder": str(log_folder(settings)),
            "host": host,
            "port": ports.kafka,
            "auto_create_topics": False,
            # Size the segments for the disk, because retention removes only whole segments.
            "topic_defaults": {"segment.bytes": str(segment_bytes(data, settings.disk_budget_bytes()))},
            "status_address": host,
            "status_port": ports.eventlog_status,
        }
    for name, sized in settings.sizing().part_settings().items():
        tables.get(name, {}).update(sized)
    if settings.sizing().uses_class_archive:
        tables["job"]["class_archive"] = str(archive)
    tables["job"] |= _spark_ui_settings(settings)
    if "spark_master" in settings.model_fields_set:
        tables["job"]["master"] = settings.spark_master
    if settings.keep_days:
        tables["job"]["keep_days"] = settings.keep_days
    if settings.recordings:
        tables["manager"]["recordings"] = [one.model_dump(mode="json") for one in settings.recordings]
    if settings.spark_workers > 2:
        limits = ("ticks_per_batch_max", "bars_records_per_batch_max", "triggers_records_per_batch_max")
        tables["job"] |= dict.fromkeys(limits, settings.spark_workers * _BATCH_RECORDS_PER_CORE)
    tables["gateway"]["lacks_notifier"] = not settings.notify_urls.get_secret_value().strip()
    if not settings.live:
        tables["ingestor"]["simulation_url"] = f"http://{host}:{ports.simulation}"
        recorded = str(parse_ticker(settings.replay_ticker)) if settings.replay_ticker else ""
        tables["gateway"] |= {"simulated": True, "recorded_ticker": recorded}
        tables["manager"]["simulated"] = True
    if settings.replay_file is not None:
        # Treat data as final at once: a replayed file never changes, and its clock stops at its end, so its last bars
        # would stay provisional.
        at_once = dict.fromkeys(settings.exchanges, 0)
        tables["ingestor"] |= {"bar_settling_seconds": at_once, "trade_settling_seconds": at_once}
    return tables


def _spark_ui_settings(settings: UpSettings) -> dict[str, Any]:
    """Return the jobs' settings for Spark's UI. With keys, the jobs serve it only if the user has asked for it."""
    is_wanted = not settings.sizing().is_small if settings.spark_ui is None else settings.spark_ui
    return (
        {"spark_ui_port": settings.ports.spark_ui, "spark_ui_with_keys": bool(settings.spark_ui)} if is_wanted else {}
    )
