"""Released names of the classes and modules that scripts use to drive the simulated exchange or an adapter."""

from __future__ import annotations

from typing import Any

from relay.model.periods import DAY_NS, HOUR_NS, MILLISECOND_NS

__all__ = ["EXCHANGE_SETTINGS", "MOVED", "RENAMED", "SIMULATION_NAMES", "add_aliases", "with_released_settings"]

MOVED = {
    "engine.connections": "feeds.engine.connections",
    "engine.feeds": "feeds.engine",
    "engine.history": "fetch.engine",
}
"""The packages from which adapters import their values and ordering strategies."""

RENAMED = {
    "feeds.engine.ordering": {"Distinct": "DistinctEvents"},
    "feeds.engine.values": {"BadTrade": "BadMessage", "Carried": "ConnectionAssigned"},
}

EXCHANGE_SETTINGS = {
    f"{exchange}_{key}": (exchange, key)
    for exchange, keys in (
        ("binance", "base_url fallback_url socket_url stream transport api_key sbe_socket_url"),
        ("kraken", "base_url socket_url"),
        ("coinbase", "api base_url socket_url advanced_base_url advanced_socket_url"),
    )
    for key in keys.split()
}
"""Released keys of ``[ingestor]``, with their table under ``[ingestor.exchange]`` and their key there."""

SIMULATION_NAMES = {
    "BINANCE": "binance",
    "BINANCE_SBE": "binance-sbe",
    "KRAKEN": "kraken",
    "COINBASE": "coinbase",
    "COINBASE_ADVANCED": "coinbase-advanced",
    "EXCHANGES": ("binance", "kraken", "coinbase", "coinbase-advanced"),
}

_ALIASES = {
    "Bar": "FetchedBar",
    "Fault": "HttpFault",
    "Outcome": "CallOutcome",
    "Pace": "ReplayPace",
    "Recording": "ReplayedMarket",
    "SocketLimits": "SessionLimits",
    "TokenBucket": "CallBucket",
    "load_recording": "load_replayed",
    "recording_of_trades": "replayed_trades",
}

_CONSTANTS = {
    "ingestors.exchanges.past.files.source": {"DAY_NS": DAY_NS, "HOUR_NS": HOUR_NS},
    "ingestors.simulation.archive_files": {"DAY_NS": DAY_NS},
    "ingestors.simulation.plain_rest": {"MS_NS": MILLISECOND_NS},
}


def add_aliases(namespace: dict[str, object]) -> None:
    """Add the released names of a module's renamed classes and moved constants."""
    namespace.update(_CONSTANTS.get(str(namespace["__name__"]), {}))
    namespace.update({old: namespace[new] for old, new in _ALIASES.items() if new in namespace})


def with_released_settings(values: dict[str, Any]) -> dict[str, Any]:
    """Return settings in which each released key and its current one have one value; the current one wins."""
    values = dict(values)
    for released, (exchange, key) in EXCHANGE_SETTINGS.items():
        tables = values.get("exchange", {})
        table = tables.get(exchange, {}) if isinstance(tables, dict) else None
        if not isinstance(table, dict):
            continue
        if key in table:
            values[released] = table[key]
        elif released in values:
            values["exchange"] = tables | {exchange: table | {key: values[released]}}
    return values
