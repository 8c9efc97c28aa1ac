"""The root command. It finds subcommands by entry point, so it works with any subset of the packages."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from importlib.metadata import EntryPoint
from pathlib import Path

import click

from relay import __version__
from relay.access.redaction import escape_control_codes, redact
from relay.cli.overview import MAIN_COMMANDS, OVERVIEW
from relay.cli.suggestions import SuggestingGroup
from relay.errors import AccessError, PeerError, RelayError, RetryableError, SettingsError
from relay.observability.garbage import gc_paused_for_imports
from relay.plugins import entry_points_of
from relay.protocol.codes import ErrorCode

__all__ = ["SHOWS_ALL", "main", "root"]

_GROUP = "relay.commands"
SHOWS_ALL = "relay.shows_all_commands"
_SCRIPTING_HELP = """\
Exit codes: 0 done, 1 failed, 2 wrong arguments or settings, 3 the request was
refused, 4 try again (a service is unavailable), 130 Ctrl-C.
Completion: eval "$(_RELAY_COMPLETE=bash_source relay)"  (or zsh_source, fish_source)
"""
_MEMORY_HEAVY_COMMANDS = frozenset({"export", "history", "sql", "verify"})
EXIT_FAILED = 1
EXIT_SETTINGS = 2
EXIT_REQUEST = 3
EXIT_RETRY = 4


class _EntryPointGroup(SuggestingGroup):
    """Loads a subcommand only when it is asked for: ``relay history`` must not import Spark."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        del ctx
        return sorted(_command_entry_points())

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the main commands, or with ``--help-all`` every installed one."""
        installed = self.list_commands(ctx)
        sections = self._all_sections(ctx) if ctx.meta.get(SHOWS_ALL) else _main_section()
        shown = {title: [row for row in lines.items() if row[0] in installed] for title, lines in sections.items()}
        names = [name for rows in shown.values() for name, _ in rows]
        width = max(map(len, names), default=0)
        for title, rows in shown.items():
            if rows:
                with formatter.section(title):
                    formatter.write_dl([(name.ljust(width), line) for name, line in rows])
        formatter.write_paragraph()
        if ctx.meta.get(SHOWS_ALL):
            formatter.write(_SCRIPTING_HELP)
        else:
            more = len(installed) - len(names)
            formatter.write_text(f"`relay COMMAND --help` explains a command. `relay --help-all` lists {more} more.")

    def _all_sections(self, ctx: click.Context) -> dict[str, dict[str, str]]:
        """Return every command's one-line help by section. Only plugin commands have to be imported for it."""
        known = {name for lines in OVERVIEW.values() for name in lines}
        plugins = {name: self.get_command(ctx, name) for name in self.list_commands(ctx) if name not in known}
        return OVERVIEW | {"Plugins": {name: one.get_short_help_str(60) for name, one in plugins.items() if one}}

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        del ctx
        point = _command_entry_points().get(cmd_name)
        if point is None:
            return None
        try:
            with gc_paused_for_imports():
                loaded = point.load()
        except ImportError as error:
            return _missing_extra_command(cmd_name, error)
        if not isinstance(loaded, click.Command):
            raise SettingsError(f"entry point {point.value} is no click command")
        return loaded


def _main_section() -> dict[str, dict[str, str]]:
    lines = {name: line for section in OVERVIEW.values() for name, line in section.items()}
    return {"Commands": {name: lines[name] for name in MAIN_COMMANDS}}


def _show_full_help(ctx: click.Context, option: click.Parameter, is_given: object) -> None:
    del option
    if is_given and not ctx.resilient_parsing:
        ctx.meta[SHOWS_ALL] = True
        click.echo(ctx.get_help())
        ctx.exit()


@click.group(cls=_EntryPointGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="market-relay")
@click.option(
    "--help-all", is_flag=True, is_eager=True, expose_value=False, callback=_show_full_help, help="List every command."
)
def root() -> None:
    """Market Relay records market data, fills what is missing, and verifies it.

    \b
    Start here:
      relay up                           start; add --live for real exchanges
      relay record add BTC/USDT.BINANCE  record a market's trades from now on
      relay status                       see whether all is well
    """


@contextmanager
def _raised_oom_score() -> Iterator[None]:
    """Make this process the OOM killer's first choice, ahead of the platform's reader and jobs.

    Their scores would otherwise be higher, because ``relay up`` raises them.
    """
    score = Path("/proc/self/oom_score_adj")
    before = ""
    with suppress(OSError):
        before = score.read_text()
        score.write_text("1000")
    try:
        yield
    finally:
        with suppress(OSError):
            score.write_text(before)


def main() -> None:
    """Run the command; errors of the library become one line and an exit code."""
    is_large_read = not _MEMORY_HEAVY_COMMANDS.isdisjoint(sys.argv[1:2])
    try:
        with _raised_oom_score() if is_large_read else nullcontext():
            # With standalone_mode=False, click returns the code that a command passes to ctx.exit().
            code = root(standalone_mode=False, prog_name="relay")
        sys.exit(code if isinstance(code, int) else 0)
    except click.exceptions.Abort:
        sys.exit(130)
    except KeyboardInterrupt:
        sys.exit(130)
    except click.ClickException as error:
        shown = io.StringIO()
        error.show(shown)
        click.echo(escape_control_codes(shown.getvalue()), err=True, nl=False)
        sys.exit(EXIT_SETTINGS)
    except RelayError as error:
        click.echo(escape_control_codes(redact(f"relay: {error} [{error.code}]")), err=True)
        sys.exit(_exit_code(error))
    except BrokenPipeError:
        # The reader has closed the pipe. Redirect stdout so that the flush at exit does not fail too.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(EXIT_FAILED)
    except ConnectionError as error:
        text = f"a connection has failed: {error.strerror or error}; see whether the other process still runs"
        click.echo(f"relay: {escape_control_codes(redact(text))} [{ErrorCode.UNAVAILABLE}]", err=True)
        sys.exit(EXIT_FAILED)
    except (OSError, UnicodeError) as error:
        click.echo(f"relay: {escape_control_codes(_describe_os_error(error))} [{ErrorCode.STORAGE}]", err=True)
        sys.exit(EXIT_FAILED)


def _describe_os_error(error: OSError | UnicodeError) -> str:
    """Describe an operating-system error in one line, if no more specific handler has."""
    if isinstance(error, UnicodeError):
        return f"expected text in UTF-8, got something else ({error}); save the file, or set the variable, as UTF-8"
    names = " and ".join(str(name) for name in (error.filename, error.filename2) if name is not None)
    what = error.strerror or str(error) or type(error).__name__
    return f"{names or 'the machine'} does not allow it: {what}; check the path, its rights and the space on its disk"


def _exit_code(error: RelayError) -> int:
    if isinstance(error, SettingsError):
        return EXIT_SETTINGS
    if isinstance(error, PeerError | AccessError):
        return EXIT_REQUEST
    return EXIT_RETRY if isinstance(error, RetryableError) else EXIT_FAILED


def _command_entry_points() -> dict[str, EntryPoint]:
    return {point.name: point for point in entry_points_of(_GROUP)}


def _missing_extra_command(name: str, error: ImportError) -> click.Command:
    text = f"{name} needs a part that is not installed ({error}); install market-relay[all] or the part's extra"

    @click.command(name, help=text, context_settings={"ignore_unknown_options": True})
    @click.argument("arguments", nargs=-1)
    def command(arguments: tuple[str, ...]) -> None:
        del arguments
        raise SettingsError(text, code="MISSING_EXTRA")

    return command
