"""Released module paths of the SDK's public classes. Old imports, and pickles that name them, keep working."""

from __future__ import annotations

import importlib
import sys
from types import ModuleType
from typing import Final

from relay.released import alias_modules
from relay_client.engine.feeds import rules
from relay_client.engine.feeds.tick_feed import TickFeed
from relay_client.values import feed_events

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
_MOVED_FILES: Final = {"export.files": "common.files", "export.text": "common.csv_text"}
_MOVED_ENGINES: Final = {
    "engine.answers": "engine.control.answers",
    "engine.bar_feed": "engine.feeds.bar_feed",
    "engine.commands": "engine.control.commands",
    "engine.completeness": "engine.stored.completeness",
    "engine.connection": "engine.control.connection",
    "engine.feed_group": "engine.feeds.feed_group",
    "engine.history_join": "engine.feeds.history_join",
    "engine.items": "values.tick",
    "engine.liveness": "engine.feeds.liveness",
    "engine.loss_tracker": "engine.feeds.loss_tracker",
    "engine.plain_feed": "engine.feeds.plain_feed",
    "engine.plan": "engine.stored.plan",
    "engine.reorder_buffer": "engine.feeds.reorder_buffer",
    "engine.requests": "engine.control.requests",
    "engine.route": "engine.control.route",
    "engine.sequences": "engine.feeds.sequences",
    "engine.session": "engine.control.session",
    "engine.tick_feed": "engine.feeds.tick_feed",
    "engine.time_replay": "engine.feeds.time_repair",
    "engine.trade_ids": "engine.feeds.trade_ids",
    "engine.trigger_feed": "engine.feeds.trigger_feed",
}


def install_aliases() -> None:
    """Register the released paths; called once, when the package is imported."""
    alias_modules("relay_client", _MOVED_ENGINES | _MOVED_FILES)
    live_values = sys.modules["relay_client.engine.live_values"] = ModuleType("relay_client.engine.live_values")
    vars(live_values).update({name: getattr(part, name) for part in (feed_events, rules) for name in part.__all__})
    vars(live_values)["ReplayQuestion"] = rules.RepairQuestion
    TickFeed.on_tick = TickFeed.on_timer  # type: ignore[attr-defined]
    for released, current in _MOVED.items():
        module = importlib.import_module(f"relay_client.{current}")
        alias = sys.modules.setdefault(f"relay_client.{released}", module)
        vars(alias).update({name: value for name, value in vars(module).items() if not name.startswith("_")})
        setattr(sys.modules["relay_client"], released, alias)
