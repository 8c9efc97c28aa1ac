"""The SDK's subcommands of ``relay``."""

from relay_client.cli.across import command as across
from relay_client.cli.book import command as book
from relay_client.cli.data import command as data
from relay_client.cli.events import command as events
from relay_client.cli.export import command as export
from relay_client.cli.fetches import command as fetches
from relay_client.cli.history import command as history
from relay_client.cli.record import command as record
from relay_client.cli.repair import command as repair
from relay_client.cli.report import command as report
from relay_client.cli.requests import request_status, submit
from relay_client.cli.run import command as run
from relay_client.cli.sql import command as sql
from relay_client.cli.statistics import command as statistics
from relay_client.cli.symbols import command as symbols
from relay_client.cli.ticks import command as ticks
from relay_client.cli.triggers import command as triggers
from relay_client.cli.verify import command as verify
from relay_client.cli.watch.command import command as watch

__all__ = [
    "across",
    "book",
    "data",
    "events",
    "export",
    "fetches",
    "history",
    "record",
    "repair",
    "report",
    "request_status",
    "run",
    "sql",
    "statistics",
    "submit",
    "symbols",
    "ticks",
    "triggers",
    "verify",
    "watch",
]
