"""Released module paths of the SDK's public classes. Old imports, and pickles that name them, keep working."""

from __future__ import annotations

import importlib
import sys
from typing import Final

from relay.released import accept_older_pickles, alias_modules
from relay.tables.check_results import CheckResult
from relay_client.stored.result import History
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.stored_ticks import StoredTicks
from relay_client.values.completeness import Completeness
from relay_client.values.symbols import Symbol

__all__ = ["install_aliases"]

_TOP_LEVEL: Final = {
    "async_subscription": "live.async_subscription",
    "async_tick_player": "live.async_tick_player",
    "outcome": "stored.outcome",
    "probe": "values.relay_info",
    "settings": "common.settings",
    "statistics": "values.statistics",
    "stored_ticks": "stored.stored_ticks",
    "subscription": "live.subscription",
    "symbols": "values.symbols",
    "tick_player": "live.tick_player",
    "times": "common.times",
    "trigger_flows": "triggers.flows",
    # These two paths are packages, which re-export the module's names.
    "history": "stored.result",
    "triggers": "triggers.api",
}
"""Modules that programs can also reach as attributes of the package."""

_MOVED: Final = {
    "engine.items": "values.tick",
    "engine.live_values": "values.feed_events",
    "engine.trigger_feed": "engine.feeds.trigger_feed",
    "history": "stored",
    "history.book_samples": "stored.books.samples",
    "history.checks": "checks.api",
    "history.stored_books": "stored.books.results",
}


def install_aliases() -> None:
    """Register the released paths; called once, when the package is imported."""
    accept_older_pickles(CheckResult, Completeness, History, StoredRecords, StoredTicks, Symbol)
    alias_modules("relay_client", _MOVED, {})
    importlib.import_module("relay_client.history")
    for released, current in _TOP_LEVEL.items():
        module = importlib.import_module(f"relay_client.{current}")
        alias = sys.modules.setdefault(f"relay_client.{released}", module)
        vars(alias).update({name: value for name, value in vars(module).items() if not name.startswith("_")})
        setattr(sys.modules["relay_client"], released, alias)
