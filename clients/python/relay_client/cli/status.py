"""What ``relay status`` shows on a machine that only has a client."""

from __future__ import annotations

import json
import time
from pathlib import Path

import click

from relay.config import load_settings
from relay.errors import AccessError, RetryableError
from relay_client.client import Client
from relay_client.common.settings import ClientSettings

__all__ = ["describe_relay"]

_WAIT_S = 5
_DEFAULT_ADDRESS_WAIT_S = 1


def describe_relay(config: Path | None, *, as_json: bool) -> int | None:
    """Describe the client's relay and return the exit code; None if none is set and none answers on this machine."""
    settings = load_settings(ClientSettings, config_file=config)
    address = settings.requests_at
    key = settings.own_key()
    is_set = address != ClientSettings.model_construct().requests_at
    try:
        with Client(settings=settings, transport="tcp") as client:
            client.probe(timeout=_WAIT_S if is_set else _DEFAULT_ADDRESS_WAIT_S)
            sent_ns = time.time_ns()
            info = client.probe(timeout=_WAIT_S)
            round_trip_ms = (time.time_ns() - sent_ns) / 1e6
    except (AccessError, RetryableError) as error:
        if not is_set:
            return None
        reason = str(error) if isinstance(error, AccessError) else "no answer; check the address and the network"
        report = {"running": False, "parts": [], "relay": {"address": address, "error": reason}}
        click.echo(json.dumps(report) if as_json else f"relay at {address}: {reason}")
        return 1
    facts = {
        "address": address,
        "manager_available": info.manager_available,
        "is_simulated": info.is_simulated,
        "key": str(settings.key) if key else None,
        "round_trip_ms": round(round_trip_ms, 1),
        "clock_ahead_ms": round((info.server_time_ns - sent_ns) / 1e6 - round_trip_ms / 2),
    }
    lines = [
        f"relay at {address}: {'ready' if info.manager_available else 'reachable, but its manager is unavailable'}",
        f"  prices      {'simulated' if info.is_simulated else 'real'}",
        f"  key         {facts['key'] or 'none'}",
        f"  round trip  {facts['round_trip_ms']} ms",
        f"  its clock   {facts['clock_ahead_ms']:+} ms",
        "For the health of each process, run this command on the relay's machine, or open its web page.",
    ]
    click.echo(json.dumps({"running": True, "parts": [], "relay": facts}) if as_json else "\n".join(lines))
    return 0 if info.manager_available else 1
