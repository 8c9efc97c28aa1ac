"""A command's error about its range speaks of flags."""

from importlib import import_module

import pytest
from click.testing import CliRunner

COMMANDS = [
    ("data_fetch", "command", ["--kind", "mark"]),
    ("ticks", "command", []),
    ("history", "command", []),
    ("requests", "submit", []),
]


def error_of(module, name, arguments):
    command = getattr(import_module(f"relay_client.cli.{module}"), name)
    error = CliRunner().invoke(command, ["BTC/USDT.BINANCE", *arguments]).exception
    assert error.code == "INVALID_RANGE"
    return str(error)


@pytest.mark.parametrize(("module", "name", "arguments"), COMMANDS)
def test_no_range_is_refused(module, name, arguments):
    assert "--start or --last (such as --last 1h), got neither" in error_of(module, name, arguments)


@pytest.mark.parametrize(("module", "name", "arguments"), [*COMMANDS, ("export", "command", ["--output", "a.csv"])])
def test_two_ranges_are_refused(module, name, arguments):
    both = [*arguments, "--start", "2024-01-01", "--last", "1h"]
    assert "--start or --last (such as --last 1h), got both" in error_of(module, name, both)
