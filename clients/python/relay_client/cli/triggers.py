"""``relay triggers``: add, list and cancel triggers."""

from __future__ import annotations

import json
import warnings
from typing import Any

import click
from google.protobuf.json_format import MessageToDict

from relay.errors import PeerError
from relay.model.times import format_ns
from relay.patterns.text import pattern_text
from relay.protocol.codes import ErrorCode
from relay_client.assets.results import AssetWarning
from relay_client.cli.options import connection_options, json_option, open_client
from relay_client.triggers.alerts import WATCHED, NotifierWarning, alert_subject, crossing
from relay_client.triggers.flows import Trigger

__all__ = ["command"]


@click.group("triggers")
def command() -> None:
    """Add alerts, and list and cancel triggers. Other patterns are registered with the SDK.

    \b
    relay triggers add BTC --on funding_spread --above 0.0005
    relay triggers list
    relay triggers cancel TRIGGER_ID
    """


@command.command("add")
@click.argument("markets", nargs=-1, required=True)
@click.option("--on", "watched", type=click.Choice(WATCHED), default="price", show_default=True, help="What to watch.")
@click.option("--above", metavar="LEVEL", help="Fire when it crosses this level upwards.")
@click.option("--below", metavar="LEVEL", help="Fire when it crosses this level downwards.")
@click.option("--funding-period", metavar="SPAN", help="The time that a funding spread is for; 8h by default.")
@click.option("--cooldown", metavar="SPAN", default="1m", show_default=True, help="The least time between two firings.")
@click.option("--one-shot", is_flag=True, help="End the alert with its first firing.")
@json_option
@connection_options
def add(markets: tuple[str, ...], timeout: int | None, *, as_json: bool, **options: Any) -> None:
    """Add an alert that notifies you when a value crosses a level.

    MARKETS is one ticker. For a funding spread it is a recorded asset, or several perpetuals. Rates are fractions, so
    0.0005 is 0.05 %.

    \b
    relay triggers add BTC/USDT.BINANCE --below 50000
    relay triggers add BTC --on funding_spread --above 0.0005
    relay triggers add BTC/USDT:USDT.OKX --on basis_bps --above 20

    \b
    Exit codes: 0 added, 2 wrong arguments, 3 refused, 4 try again.
    """
    subject = alert_subject(markets, options.pop("watched"), options.pop("funding_period"))
    above = options.pop("above")
    below = options.pop("below")
    if (above is None) == (below is None):
        raise click.UsageError("expected either --above or --below, got both or neither; add an alert for each level")
    if "%" in (above or below or ""):
        raise click.UsageError(f"expected a plain number as the level, got {above or below}; 0.05 % is 0.0005")
    pattern = crossing(subject, "below", below) if above is None else crossing(subject, "above", above)
    cooldown = options.pop("cooldown")
    is_one_shot = options.pop("one_shot")
    with open_client(**options) as client, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", NotifierWarning)
        warnings.simplefilter("always", AssetWarning)
        trigger = client.triggers.register(
            pattern, cooldown=cooldown, one_shot=is_one_shot, listen=False, notify=True, timeout=timeout
        )
    click.echo(json.dumps(_as_json(trigger)) if as_json else _as_text(trigger))
    for warning in caught:
        click.echo(f"warning: {warning.message}", err=True)


@command.command("list")
@click.option("--client-id", default="", help="Only those whose owner is this client.")
@json_option
@connection_options
def list_triggers(client_id: str, timeout: int | None, *, as_json: bool, **options: Any) -> None:
    """Show the active triggers, ascending by id: their patterns, their options, and whom they notify.

    \b
    Exit codes: 0 done, 2 wrong arguments, 3 refused, 4 try again.
    """
    with open_client(**options) as client:
        found = client.triggers.list(client_id=client_id, timeout=timeout)
    if as_json:
        click.echo(json.dumps([_as_json(trigger) for trigger in found]))
        return
    if not found:
        click.echo("no active trigger", err=True)
    for trigger in found:
        click.echo(_as_text(trigger))


@command.command("cancel")
@click.argument("trigger_id")
@connection_options
def cancel(trigger_id: str, timeout: int | None, **options: Any) -> None:
    """Cancel the trigger TRIGGER_ID.

    \b
    Exit codes: 0 cancelled, 2 wrong arguments, 3 there is no such trigger, 4 try again.
    """
    with open_client(**options) as client:
        if not client.triggers.cancel(trigger_id, timeout=timeout):
            raise PeerError(
                f"no trigger {trigger_id} is registered; see `relay triggers list`", code=ErrorCode.UNKNOWN_REQUEST
            )
    click.echo(f"cancelled {trigger_id}")


def _as_json(trigger: Trigger) -> dict[str, object]:
    return {
        "trigger_id": trigger.trigger_id,
        "client_id": trigger.client_id or None,
        "tickers": list(trigger.tickers),
        "cooldown_ms": trigger.cooldown_ms,
        "one_shot": trigger.one_shot,
        "expires_at": None if trigger.expires_at_ns is None else format_ns(trigger.expires_at_ns),
        "notify_user": trigger.notify_user or None,
        "pattern": MessageToDict(trigger.pattern(), preserving_proto_field_name=True),
    }


def _as_text(trigger: Trigger) -> str:
    reported = [trigger.trigger_id, pattern_text(trigger.pattern())]
    if trigger.cooldown_ms:
        reported.append(f"cooldown {trigger.cooldown_ms} ms")
    if trigger.one_shot:
        reported.append("one-shot")
    if trigger.expires_at_ns is not None:
        reported.append(f"until {format_ns(trigger.expires_at_ns)}")
    reported.append(f"notifies {trigger.notify_user or 'nobody'}")
    return "  ".join(reported)
