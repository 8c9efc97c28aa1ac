"""``relay events``: shows the user's events."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

import click

from relay_client.cli.options import connection_options, json_option, open_client

__all__ = ["command"]


@click.command("events")
@click.option("--follow", "-f", is_flag=True, help="Wait for new events until Ctrl-C.")
@click.option("--since", help="Everything stored since this time (ISO 8601), acknowledged or not.")
@click.option("--newest", type=click.IntRange(1, 100), help="The newest N events, acknowledged or not.")
@click.option("--keep", is_flag=True, help="Do not acknowledge what is shown.")
@click.option("--user", help="Whose events; with keys, an admin may name local. [default: your own]")
@json_option
@connection_options
def command(
    since: str | None,
    newest: int | None,
    user: str | None,
    timeout: int | None,
    *,
    follow: bool,
    keep: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Show and acknowledge your pending events.

    \b
    Strategies send them with UserEvents, and so do triggers with notify=True.
    Exit codes: 0 done, 2 wrong arguments, 3 refused, 4 try again.
    """
    shown = 0
    with open_client(**options) as client, suppress(KeyboardInterrupt):
        client.probe(timeout=timeout)
        for event in client.events(since=since, newest=newest, follow=follow, acknowledge=not keep, user=user):
            click.echo(json.dumps(event.to_dict()) if as_json else _format_event_line(event.to_dict()))
            shown += 1
    if not shown:
        click.echo("no events; --newest 20 includes acknowledged ones", err=True)


def _format_event_line(event: dict[str, Any]) -> str:
    # A payload must not be able to send escape sequences to the terminal, or to forge a line.
    payload = "".join(c if c.isprintable() else ascii(c)[1:-1] for c in event["payload"])
    return f"{event['time']}  {event['priority']:<8}  {event['type']}  {payload}"
