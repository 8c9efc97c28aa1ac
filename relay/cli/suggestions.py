"""A group of commands that answers a mistyped name with the one that was probably meant."""

from __future__ import annotations

from difflib import get_close_matches

import click

__all__ = ["SuggestingGroup"]

_SYNONYMS = {
    "start": "up",
    "stop": "down",
    "upgrade": "restart",
    "reload": "restart",
    "bars": "history",
    "candles": "history",
    "trades": "ticks",
    "markets": "symbols",
    "jobs": "job",
    "ls": "list",
    "remove": "delete",
}
"""Synonyms of command names, which a search for similar spellings would not find."""


class SuggestingGroup(click.Group):
    """A command group that suggests a similar name. Click's own suggestions omit lazily loaded commands."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command that ``args`` begins with. A similar one is only suggested, never run."""
        typed = args[0]
        if not ctx.resilient_parsing and not typed.startswith("-") and self.get_command(ctx, typed) is None:
            ctx.fail(f"No such command {typed!r}.{_suggestion(typed.lower(), ctx, self.list_commands(ctx))}")
        return super().resolve_command(ctx, args)


def _suggestion(typed: str, ctx: click.Context, names: list[str]) -> str:
    if typed == "help":
        return f" Did you mean '{ctx.command_path} --help'?"
    similar = [_SYNONYMS[typed]] if _SYNONYMS.get(typed) in names else get_close_matches(typed, names, n=1)
    return f" Did you mean '{ctx.command_path} {similar[0]}'?" if similar else ""
