"""``relay run``: a ccxt program on the relay's data."""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Any

import click

from relay.access.redaction import escape_control_codes
from relay.errors import SettingsError
from relay_client.cli.options import connection_options, open_client

__all__ = ["command"]

_WAIT_S = 10


@click.command("run", context_settings={"allow_interspersed_args": False})
@click.argument("program", metavar="-- PROGRAM [ARGS]...", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--simulated", is_flag=True, help="Accept simulated prices; every call to an exchange then raises an error."
)
@connection_options
def command(program: tuple[str, ...], timeout: int | None, *, simulated: bool, **options: Any) -> None:
    """Run a Python program whose ccxt objects take their market data from the relay.

    The program needs neither changes nor the SDK. Its orders, balances and keys never touch the relay.
    At the end it lists the calls that were served, passed on to the exchange, and refused.

    \b
    relay run -- python bot.py
    relay run --simulated -- freqtrade download-data --days 30

    \b
    Exit codes: the program's own; before it starts, 2 wrong arguments or simulated prices, 4 no relay.
    """
    from relay_client.ccxt.runner import run_program
    from relay_client.ccxt.source import RelaySource

    _check_not_isolated(program)
    with open_client(**options) as client:
        source = RelaySource(client, accepts_simulated=simulated)
        source.check(timeout_s=timeout or _WAIT_S)
        code, calls = run_program(program, source, is_simulated=simulated)
    if not calls.get("served"):
        click.echo("relay run: the relay has served none of the program's calls", err=True)
    for outcome in ("served", "passed on", "refused"):
        if counts := calls.get(outcome):
            methods = ", ".join(f"{escape_control_codes(method)} {count:,}" for method, count in counts.most_common())
            click.echo(f"relay run: {outcome}: {methods}", err=True)
    raise SystemExit(code)


def _check_not_isolated(program: Sequence[str]) -> None:
    """Refuse Python's -E, -I and -S, which skip ``sitecustomize``, so ccxt would contact the exchange unnoticed."""
    words = list(program)
    with suppress(OSError), Path(shutil.which(program[0]) or program[0]).open("rb") as file:
        if (line := file.readline(512)).startswith(b"#!"):
            words = line[2:].decode(errors="replace").split() + words
    for at, word in enumerate(words):
        if re.fullmatch(r"(python|pypy)[\d.]*(\.exe)?", Path(word).name):
            for option in takewhile(lambda one: one.startswith("-") and one not in ("-c", "-m"), words[at + 1 :]):
                if re.match(r"-[bBdiOPqsuv]*[EIS]", option):
                    raise SettingsError(
                        f"expected Python without -E, -I and -S, which keep the relay out, got {option}"
                    )
