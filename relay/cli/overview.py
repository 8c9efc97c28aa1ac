"""The commands as ``relay --help`` and ``relay --help-all`` list them, each with one line."""

from __future__ import annotations

__all__ = ["MAIN_COMMANDS", "OVERVIEW"]

MAIN_COMMANDS = ("up", "down", "record", "status", "verify", "data", "history", "export", "backup", "restart", "doctor")
"""The commands that ``relay --help`` lists: those needed for recording, roughly in the order of first use."""

OVERVIEW = {
    "Market data": {
        "history": "Fetch past bars (candles), and show or save them.",
        "ticks": "Fetch past trades, and show or save them.",
        "book": "Show an order book, now or in the past.",
        "watch": "Watch live trades.",
        "symbols": "List markets.",
        "statistics": "Show an exchange's last 24 hours.",
        "run": "Run a ccxt program on the relay's data.",
    },
    "Alerts": {
        "triggers": "Add, list or cancel alerts.",
        "events": "Show and acknowledge your events.",
        "notify": "Send your alerts to a chat, by mail or to a webhook.",
    },
    "Stored data": {
        "record": "Record markets while no client is connected.",
        "data": "List, fetch or delete stored data.",
        "fetches": "List or cancel running and waiting fetches.",
        "across": "Compare an asset over exchanges.",
        "sql": "Query stored data with SQL.",
        "export": "Write stored data to files.",
        "import": "Store the data of files.",
        "report": "Report how complete a day's trades are.",
        "verify": "Check stored days against checksums, candles and quotes.",
        "repair": "Find bars that were stored too early, and fetch them again.",
        "submit": "Request bars without waiting for them.",
        "request-status": "Show the outcome of such a request.",
    },
    "Running the platform": {
        "up": "Run the whole platform on this machine.",
        "down": "Stop the platform.",
        "restart": "Upgrade or apply settings while recording goes on.",
        "service": "Print a systemd unit for the platform.",
        "status": "Say whether all is well, and how long the disk lasts.",
        "doctor": "Check this machine, and the way to the exchanges.",
        "keys": "Manage who may use the platform.",
        "backup": "Copy the tables, recordings, triggers and keys.",
        "restore": "Put a backup on a server with PostgreSQL and S3.",
        "config": "Show the settings in effect.",
        "stat": "Show every process's counters.",
    },
    "Single processes": {
        "gateway": "Run the gateway, the address that clients know.",
        "manager": "Run the manager of requests and recordings.",
        "ingestor": "Run an ingestor, which asks the exchanges.",
        "job": "Run stream jobs, or a batch job, on Spark.",
        "reader": "Serve the tables to clients.",
        "web": "Serve the web page and its API.",
        "eventlog": "Run the built-in event log.",
        "simulation": "Run the simulated exchanges.",
    },
    "Messaging library": {
        "log": "Create, read and repair topics of the built-in log.",
        "sbe": "Inspect SBE schemas, and write codecs for them.",
    },
}
