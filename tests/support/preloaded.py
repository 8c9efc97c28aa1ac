"""Importing this loads what the parts and commands need. Only the server of :mod:`tests.support.forked` does."""

import gc
from importlib import import_module

from relay.observability.garbage import gc_paused_for_imports

_MODULES = (
    "ingestors.cli",
    "ingestors.simulation.cli",
    "relay.cli.gateway",
    "relay.gateway.process",
    "relay.manager.cli",
    "relay.observability.logs",
    "relay.supervisor.commands",
    "relay.tables.reader",
    "relay.tables.iceberg.sql_catalog",
    "relay_client.cli",
    "spark_jobs.imports.job",
    "tests.support.forked",
)

with gc_paused_for_imports():
    for name in _MODULES:
        import_module(name)
    # A collection in a child would visit all of this, and copy the pages that it shares.
    gc.freeze()
