"""Released module paths of the SDK's public classes. Old imports, and pickles that name them, keep working."""

from __future__ import annotations

import importlib
import sys
from typing import Final

__all__ = ["install_aliases"]

_MOVED: Final = {
    "async_subscription": "live.async_subscription",
    "async_tick_player": "live.async_tick_player",
    "outcome": "history.outcome",
    "probe": "values.relay_info",
    "settings": "common.settings",
    "statistics": "values.statistics",
    "stored_ticks": "history.stored_ticks",
    "subscription": "live.subscription",
    "symbols": "values.symbols",
    "tick_player": "live.tick_player",
    "times": "common.times",
    "trigger_flows": "triggers.flows",
    # These two paths are packages, which re-export the module's names.
    "history": "history.result",
    "triggers": "triggers.api",
}


def install_aliases() -> None:
    """Register the released paths; called once, when the package is imported."""
    for released, current in _MOVED.items():
        module = importlib.import_module(f"relay_client.{current}")
        alias = sys.modules.setdefault(f"relay_client.{released}", module)
        vars(alias).update({name: value for name, value in vars(module).items() if not name.startswith("_")})
        setattr(sys.modules["relay_client"], released, alias)
