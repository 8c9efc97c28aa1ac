"""Released names of the classes and modules that scripts use to drive the simulated exchange or an adapter."""

from __future__ import annotations

from typing import Any

__all__ = ["EXCHANGE_SETTINGS", "MOVED", "SIMULATION_NAMES", "add_aliases", "with_released_settings"]

MOVED = {
    "engine.absence": "engine.history.absence",
    "engine.bars_reader": "engine.history.bars_reader",
    "engine.batches": "engine.history.batches",
    "engine.commands": "engine.history.commands",
    "engine.connection_commands": "engine.connections.commands",
    "engine.connection_plan": "engine.connections.plan",
    "engine.connection_state": "engine.connections.state",
    "engine.day_statistics": "engine.markets.day_statistics",
    "engine.feed": "engine.feeds.trades",
    "engine.feed_commands": "engine.feeds.commands",
    "engine.feed_gaps": "engine.feeds.gaps",
    "engine.feed_records": "engine.feeds.records",
    "engine.feed_values": "engine.feeds.values",
    "engine.job_state": "engine.slots.job_state",
    "engine.listings": "engine.markets.listings",
    "engine.log_watermark": "engine.slots.log_watermark",
    "engine.plan": "engine.history.plan",
    "engine.reconnect": "engine.connections.reconnect",
    "engine.rollup": "engine.history.rollup",
    "engine.rows": "engine.history.rows",
    "engine.slot_table": "engine.slots.table",
    "engine.tick_batcher": "engine.feeds.tick_batcher",
    "engine.ticker_watch": "engine.connections.ticker_watch",
    "engine.trade_bars": "engine.history.trade_bars",
    "engine.trades_reader": "engine.history.trades_reader",
    "engine.usd_rates": "engine.markets.usd_rates",
} | {
    released + module: current + module
    for released, current, modules in (
        ("exchanges.coinbase_advanced", "exchanges.coinbase.advanced", "errors fills rest socket"),
        ("simulation.binance", "exchanges.binance.stand_in", "parameters payloads rest sbe socket"),
        ("simulation.coinbase", "exchanges.coinbase.stand_in", "payloads rest socket"),
        ("simulation.coinbase_advanced", "exchanges.coinbase.advanced.stand_in", "payloads rest socket"),
        ("simulation.kraken", "exchanges.kraken.stand_in", "names payloads rest socket"),
    )
    for module in ("", *(f".{name}" for name in modules.split()))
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
    "SocketLimits": "SessionLimits",
}


def add_aliases(namespace: dict[str, object]) -> None:
    """Give the renamed classes of a module their released names too."""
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
