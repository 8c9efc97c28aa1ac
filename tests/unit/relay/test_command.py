"""The root command: exit codes and parts that are not installed."""

from __future__ import annotations

from importlib import import_module

import click
import pytest
from click.testing import CliRunner

from relay.cli import main as entry
from relay.cli.overview import MAIN_COMMANDS, OVERVIEW
from relay.errors import AccessError, PeerError, RelayError, RetryableError, SettingsError


def run(monkeypatch: pytest.MonkeyPatch, command: click.Command) -> int:
    module = import_module("relay.cli.main")
    monkeypatch.setattr(module.root, "get_command", lambda ctx, name: command)
    monkeypatch.setattr("sys.argv", ["relay", "x"])
    with pytest.raises(SystemExit) as ended:
        entry()
    return int(ended.value.code or 0)


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (SettingsError("s"), 2),
        (PeerError("p"), 3),
        (RetryableError("r"), 4),
        (AccessError("a"), 3),
        (RelayError("e"), 1),
        (click.UsageError("u"), 2),
        (click.exceptions.Exit(5), 5),
        (click.exceptions.Abort(), 130),
        (KeyboardInterrupt(), 130),
        (SystemExit(7), 7),
    ],
)
def test_every_end_has_its_documented_code_and_one_line(monkeypatch, capsys, error, code):
    @click.command()
    def command() -> None:
        raise error

    assert run(monkeypatch, command) == code
    assert "Traceback" not in capsys.readouterr().err


def test_a_command_that_returns_ends_with_zero(monkeypatch):
    assert run(monkeypatch, click.command()(lambda: None)) == 0


def test_a_part_that_is_not_installed_is_told_with_what_to_install(monkeypatch, capsys):
    broken = import_module("relay.cli.main")._missing_extra_command("history", ImportError("no module"))
    assert run(monkeypatch, broken) == 2
    assert "install" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (ConnectionRefusedError(111, "Connection refused"), "a connection has failed: Connection refused"),
        (PermissionError(13, "Permission denied", "/x"), "/x does not allow it: Permission denied"),
        (OSError(28, "No space left on device"), "No space left on device"),
        (OSError("odd"), "odd"),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid start byte"), "expected text in UTF-8"),
        (UnicodeEncodeError("utf-8", "\udcff", 0, 1, "surrogates not allowed"), "expected text in UTF-8"),
    ],
)
def test_what_a_path_of_the_user_does_not_allow_is_one_line_and_no_traceback(monkeypatch, capsys, error, told):
    @click.command()
    def command() -> None:
        raise error

    assert run(monkeypatch, command) == 1
    captured = capsys.readouterr().err
    assert told in captured
    assert captured.count("\n") == 1


@pytest.mark.parametrize("name", ["up", "down", "status", "stat"])
@pytest.mark.parametrize("folder", ["file", "file/below", "/proc/none"])
def test_no_command_shows_a_traceback_for_a_data_folder_that_can_be_none(tmp_path, capsys, monkeypatch, name, folder):
    (tmp_path / "file").write_text("")
    monkeypatch.setattr("sys.argv", ["relay", name, "--data", str(tmp_path / folder)])
    with pytest.raises(SystemExit):
        entry()
    assert "Traceback" not in capsys.readouterr().err


def test_the_help_lists_every_command_by_reader_with_one_whole_line(monkeypatch):
    module = import_module("relay.cli.main")
    assert {name for lines in OVERVIEW.values() for name in lines} == set(module._command_entry_points())
    plugin = click.Command("own", help="Do a plugin's work.")
    points = module._command_entry_points() | {"own": None}
    monkeypatch.setattr(module, "_command_entry_points", lambda: points)
    monkeypatch.setattr(module.root, "get_command", lambda ctx, name: {"own": plugin}[name])
    shown = [" ".join(line.split()) for line in CliRunner().invoke(module.root, ["--help-all"]).output.splitlines()]
    assert {f"{name} {line}" for lines in OVERVIEW.values() for name, line in lines.items()} <= set(shown)
    assert shown[shown.index("Plugins:") + 1] == "own Do a plugin's work."


def test_the_short_help_has_the_main_commands_and_points_to_the_rest():
    module = import_module("relay.cli.main")
    listed, _, pointer = (
        CliRunner().invoke(module.root, ["--help"]).output.partition("Commands:\n")[2].partition("\n\n")
    )
    assert tuple(line.split()[0] for line in listed.splitlines()) == MAIN_COMMANDS
    assert f"--help-all` lists {len(module._command_entry_points()) - len(MAIN_COMMANDS)} more" in " ".join(
        pointer.split()
    )


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("recrod", "relay record"),
        ("STATUS", "relay status"),
        ("stop", "relay down"),
        ("help", "relay --help"),
        ("data delet", "relay data delete"),
        ("xyzzy", None),
    ],
)
def test_a_mistyped_command_gets_a_suggestion_and_is_not_run(monkeypatch, capsys, typed, meant):
    monkeypatch.setattr("sys.argv", ["relay", *typed.split()])
    with pytest.raises(SystemExit) as ended:
        entry()
    assert ended.value.code == 2
    hint = f" Did you mean '{meant}'?" if meant else ""
    assert capsys.readouterr().err.endswith(f"No such command '{typed.split()[-1]}'.{hint}\n")
