"""The ``ingestor`` command: one process that serves one or several exchanges."""

from __future__ import annotations

import asyncio
import random
import signal
import socket
import sys
from functools import partial
from pathlib import Path

import click
import structlog
import uvloop

from ingestors.clock import system_clock
from ingestors.exchanges.exchange import open_exchange
from ingestors.feeds.factory import live_slots, open_live_service
from ingestors.fetch.engine.batches import BatchLimits
from ingestors.fetch.job_runner import JobRunner
from ingestors.neighbors import sync_budgets_with_neighbors
from ingestors.settings import IngestorSettings
from ingestors.slots.engine.job_state import ExchangeSlots
from ingestors.slots.engine.leases import SlotEngine
from ingestors.slots.worker import Worker
from relay.config import load_settings
from relay.config.corrections import parse_correction
from relay.config.public_data import inherited_notice, save_public_data
from relay.errors import RelayError, SettingsError
from relay.eventlog import EventLog
from relay.model.periods import SECOND_NS
from relay.observability import StatusServer, configure_logging, new_counters, watch_parent
from relay.observability.footprint import keep_pandas_out
from relay.observability.garbage import reduce_gc_frequency
from relay.protocol.codes import ErrorCode
from relay.protocol.fetches import RESERVED_SLOTS
from relay.transport import new_context, shorten_time_slice

__all__ = ["command", "serve"]

_LOG = structlog.get_logger(__name__)


@click.command(name="ingestor")
@click.option(
    "--exchange",
    "exchanges",
    multiple=True,
    metavar="NAME",
    help="Exchange to serve, for example BINANCE; may be given several times. [default: from the settings]",
)
@click.option("--config", type=click.Path(path_type=Path, dir_okay=False), help="TOML file with an [ingestor] table.")
@click.option("--broker-endpoint", metavar="URL", help="Address of the manager's job broker.")
@click.option("--log-bootstrap-servers", metavar="HOST:PORT", help="Bootstrap servers of the event log.")
@click.option("--status-port", type=click.IntRange(0, 65_535), help="Port of /metrics, /status and /health; 0: any.")
@click.option("--parent-pid", type=int, help="Exit when this process is no longer the parent.")
def command(
    exchanges: tuple[str, ...],
    config: Path | None,
    broker_endpoint: str | None,
    log_bootstrap_servers: str | None,
    status_port: int | None,
    parent_pid: int | None,
) -> None:
    """Fetch history, symbols and live trades from exchanges and write them to the event log.

    Runs jobs from the manager until SIGTERM. It then keeps each feed until another ingestor has it working, and gives
    other jobs a short time to finish. A second signal stops it at once.
    Exit code 0 after a clean stop, 2 when the settings are wrong.
    """
    overrides = {
        "exchanges": tuple(name.upper() for name in exchanges) or None,
        "broker_endpoint": broker_endpoint,
        "log_bootstrap_servers": log_bootstrap_servers,
        "status_port": status_port,
    }
    try:
        settings = load_settings(IngestorSettings, overrides=overrides, config_file=config)
        configure_logging(process="ingestor", level=settings.log_level)
        watch_parent(parent_pid, lambda: None)
        log = _open_log(settings)
        shorten_time_slice()
        keep_pandas_out()
        reduce_gc_frequency()
        # The loop releases the GIL at each socket read. While another thread lists all feeds for a status page, waiting
        # the default 5 ms each time would make a hundred connections stale.
        sys.setswitchinterval(0.000_2)
        try:
            uvloop.run(serve(settings, log, parent_pid=parent_pid))
        finally:
            log.close()
    except SettingsError as error:
        raise click.UsageError(str(error)) from error
    except RelayError as error:
        raise click.ClickException(f"{error} ({error.code})") from error


async def serve(settings: IngestorSettings, log: EventLog, *, parent_pid: int | None = None) -> None:
    """Run an ingestor until SIGTERM or SIGINT.

    Raises:
        SettingsError: an exchange has no adapter, the spill folder is in use, or the status port is taken.
    """
    settings = _inherit_public_data_hosts(settings)
    clock = system_clock()
    randomness = random.SystemRandom()
    counters, shared = new_counters("ingestor", shared_memory=settings.shared_memory)
    exchanges = {
        name: open_exchange(name, settings, clock=clock, jitter=randomness.randrange, counters=counters)
        for name in settings.exchanges
    }
    ingestor_id = settings.ingestor_id or f"{socket.gethostname()}:{'+'.join(exchanges)}"
    epoch = randomness.getrandbits(63)
    engine = SlotEngine(
        ingestor_id=ingestor_id,
        ingestor_epoch=epoch,
        slots=[ExchangeSlots(n, settings.slots_of(n), live_slots(settings, n), RESERVED_SLOTS) for n in exchanges],
    )
    runner = JobRunner(
        exchanges=exchanges,
        log=log,
        topic_prefix=settings.topic_prefix,
        clock=clock,
        jitter=randomness.randrange,
        limits=BatchLimits(settings.batch_rows_max, settings.batch_bytes_max),
        counters=counters,
    )
    context = new_context(key=settings.own_key())
    raw = None
    if settings.kept_raw_days:
        # Import this late, because it loads pyarrow, which an ingestor otherwise needs only for archives.
        from ingestors.captures.keeper import RawMessageRecorder

        raw = RawMessageRecorder(settings, exchanges.values(), clock=clock, counters=counters)
    live = open_live_service(
        settings,
        exchanges,
        context=context,
        log=log,
        source_id=ingestor_id,
        epoch=epoch,
        clock=clock,
        jitter=randomness.randrange,
        counters=counters,
        raw=raw,
    )
    live.start()
    worker = Worker(
        engine,
        runner,
        live=live,
        exchanges=exchanges,
        clock=clock,
        counters=counters,
        parent_pid=parent_pid,
        corrections=[parse_correction(text).public_text for text in settings.corrections],
    )
    status = StatusServer(
        address=settings.status_address,
        hosts=settings.status_hosts,
        keys=settings.open_keys(),
        port=settings.status_port,
        counters=counters,
        status=worker.status,
        ticker_gauges={"live.data_age_ms": live.data_ages_ms, "live.open_gaps": live.open_gaps},
        disk=settings.spill_path,
    )
    loop = asyncio.get_running_loop()
    stop = partial(
        worker.stop, within_ns=settings.drain_seconds * SECOND_NS, handover_ns=settings.handover_seconds * SECOND_NS
    )
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop)
    # The supervisor sends SIGUSR2 during `relay restart`. A supervisor of release 0.4.0 sends SIGUSR1, which is ignored
    # because by default it would kill the process.
    loop.add_signal_handler(signal.SIGUSR1, lambda: None)
    loop.add_signal_handler(signal.SIGUSR2, partial(stop, may_stay=True))
    sharing = asyncio.create_task(
        sync_budgets_with_neighbors(settings.address_folder, ingestor_id, exchanges, clock=clock)
    )
    _LOG.info("ingestor_started", ingestor_id=ingestor_id, exchanges=list(exchanges), status_port=status.port)
    try:
        await worker.run(context, settings.broker_endpoint, message_bytes_max=settings.message_bytes_max)
    finally:
        sharing.cancel()
        status.close()
        await live.close()
        if raw is not None:
            await raw.close()
        for exchange in exchanges.values():
            await exchange.close()
        context.term()
        if shared is not None:
            shared.close()
    _LOG.info("ingestor_stopped")


def _inherit_public_data_hosts(settings: IngestorSettings) -> IngestorSettings:
    """Save and apply the ``public_data`` hosts that an installation inherits from an earlier release.

    Call this before the spill is opened, because opening it makes a new folder look used.

    Also warn about the hosts that a folder from an earlier release still uses.
    """
    inherited = settings.inherited_public_data()
    save_public_data(settings.spill_path, inherited)
    is_chosen = "public_data" in settings.model_fields_set or bool(settings.simulation_url)
    if not is_chosen and (notice := inherited_notice(inherited, settings.exchanges)):
        _LOG.warning("public_data_inherited", reason=notice)
    return settings.with_inherited_public_data()


def _open_log(settings: IngestorSettings) -> EventLog:
    try:
        from relay.eventlog.kafka import KafkaEventLog
    except ImportError as error:
        raise SettingsError(
            "the event log's client is not installed; install the extra market-relay[kafka]",
            code=ErrorCode.MISSING_EXTRA,
        ) from error
    return KafkaEventLog(
        settings.log_bootstrap_servers,
        options=settings.log_options(),
        client_id="ingestor",
        buffer_bytes_max=settings.log_buffer_bytes_max,
        # Batch records for as long as flushing a thousand feeds takes, because Kafka's load depends on the number of
        # requests, not on their size.
        linger_ms=25,
        disk=settings.log_disk_path,
    )
