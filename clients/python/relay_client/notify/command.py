"""``relay notify``."""

from __future__ import annotations

import logging
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import click

from relay.access.redaction import escape_control_codes, redact
from relay.config import load_settings
from relay.errors import RetryableError
from relay.observability import StatusServer, configure_logging
from relay.observability.orphan import watch_parent
from relay_client.client import Client
from relay_client.common.settings import ClientSettings
from relay_client.notify.destinations import Destination, urls_to_destinations
from relay_client.notify.notices import Notice
from relay_client.notify.service import Notifier
from relay_client.notify.settings import NotifySettings

__all__ = ["command"]

_SHUTDOWN_GRACE_S = 20
_KILLED = Notice("The relay is down", "`relay up` was killed. Nothing is recorded until it runs again.", True)
_TEST = Notice("Market Relay", "Notifications will arrive here.")


@click.command("notify")
@click.argument("urls", metavar="[URL]...", nargs=-1)
@click.option("--test", "is_test", is_flag=True, help="Send one message to each URL, and exit.")
@click.option("--user", help="Whose events; with keys, an admin may name local. [default: your own]")
@click.option("--host", help="Host of the relay. [default: RELAY_CLIENT_HOST, the file, 127.0.0.1]")
@click.option("--request-port", type=click.IntRange(1, 65_535), help="[default: 5559]")
@click.option("--subscribe-port", type=click.IntRange(1, 65_535), help="[default: 5558]")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, tables [notify] and [client]).")
@click.option("--parent-pid", type=int, help="Exit when this parent process has died.")
def command(
    urls: tuple[str, ...],
    user: str | None,
    config: Path | None,
    parent_pid: int | None,
    *,
    is_test: bool,
    **address: str | int | None,
) -> None:
    """Send your alerts to a chat, by mail or to a webhook.

    Sends trigger events, notices about recordings and your other events to each Apprise URL, and reports when the relay
    is down. Other users of this machine can see arguments, so prefer RELAY_NOTIFY_URLS for a URL with a token.

    \b
    Exit codes: 0 stopped, 2 wrong arguments, 3 refused, 4 a test message was not accepted.
    """
    settings = load_settings(
        NotifySettings, overrides={"urls": " ".join(urls) or None, "user": user}, config_file=config
    )
    configure_logging(process="notify", level="INFO")
    with _plain_apprise_log():
        destinations = urls_to_destinations(settings.urls.get_secret_value().split())
        if is_test:
            _send_test_notice(destinations)
            return
    with ExitStack() as opened:
        relay = load_settings(ClientSettings, overrides=address, config_file=config)
        client = opened.enter_context(Client(settings=relay, key=settings.key, transport="tcp"))
        notifier = Notifier(
            client,
            destinations,
            address=relay.requests_at,
            user=settings.user,
            data_folder=settings.data_folder,
            is_daily=settings.daily,
        )
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: notifier.stop())
        watch_parent(parent_pid, lambda: notifier.stop(_KILLED), grace_s=_SHUTDOWN_GRACE_S)
        if settings.status_port:
            opened.enter_context(closing(_status_page(settings, notifier)))
        click.echo(f"sending to {', '.join(one.name for one in destinations)}; Ctrl-C stops", err=True)
        notifier.run()


class _PlainLogHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        click.echo(escape_control_codes(redact(record.getMessage())), err=True)


@contextmanager
def _plain_apprise_log() -> Iterator[None]:
    """Print Apprise's warnings and errors as plain sentences instead of log lines while the block runs."""
    logger = logging.getLogger("apprise")
    handler = _PlainLogHandler(logging.WARNING)
    logger.addHandler(handler)
    logger.propagate = False
    try:
        yield
    finally:
        logger.propagate = True
        logger.removeHandler(handler)


def _send_test_notice(destinations: Sequence[Destination]) -> None:
    failed = [one.name for one in destinations if not one.send(_TEST)]
    if failed:
        raise RetryableError(f"{', '.join(failed)} did not accept the message; check the address and the token")
    click.echo(f"sent to {', '.join(one.name for one in destinations)}")


def _status_page(settings: NotifySettings, notifier: Notifier) -> StatusServer:
    return StatusServer(
        address="127.0.0.1",
        port=settings.status_port,
        counters=notifier.counters,
        status=lambda: {"ready": True, "warnings": notifier.warnings()},
        keys=settings.open_keys() if settings.keys_folder else None,
    )
