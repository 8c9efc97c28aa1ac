"""Writes ``metrics.md``: the counters that the source names, with the meanings in ``metrics.toml``."""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

__all__ = ["counters", "metrics_page"]

_ROOT = Path(__file__).resolve().parents[1]
_PACKAGES = ("relay", "ingestors", "spark_jobs", "clients/python/relay_client")
_HEAD = """\
`relay stat` prints every counter, and each process serves its own at `/status` and `/metrics`. In Prometheus,
`live.ticks` is `market_live_ticks`. A counter appears when it is first used, and starts at zero with its process.
`*` stands for a name, such as that of an exchange, a job or a reason. [Operations](operations.md) has the alarms."""
_CALL = re.compile(r"counters\.(add|set)$|\b_count$")


def counters() -> dict[str, tuple[bool, str]]:
    """Return whether each name is a gauge, and the package that has it. A variable part of a name is ``*``."""
    found: dict[str, tuple[bool, str]] = {}
    for package in _PACKAGES:
        for path in sorted((_ROOT / package).rglob("*.py")):
            if "count" in (text := path.read_text(encoding="utf-8")):
                for name, is_gauge in _named(ast.parse(text)):
                    found.setdefault(name, (is_gauge, str(path.parent.relative_to(_ROOT))))
    return found


def _named(tree: ast.AST) -> Iterator[tuple[str, bool]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and node.args and (call := _CALL.search(ast.unparse(node.func))):
            first = node.args[0]
            for one in (first.body, first.orelse) if isinstance(first, ast.IfExp) else (first,):
                parts = one.values if isinstance(one, ast.JoinedStr) else [one]
                name = "".join(str(part.value) if isinstance(part, ast.Constant) else "*" for part in parts)
                if name.strip("*.") and (call[1] or "." in name):
                    yield name, call[1] == "set"


def metrics_page() -> list[str]:
    """Return the page's paragraphs.

    Raises:
        LookupError: a counter has no meaning in ``metrics.toml``, or a meaning has no counter.
    """
    groups = tomllib.loads(Path(__file__).with_name("metrics.toml").read_text(encoding="utf-8"))
    left, page = counters(), [_HEAD]
    for title, group in groups.items():
        rows, packages = [], tuple(group.pop("packages"))
        for pattern, meaning in group.items():
            names = sorted(name for name in left if fnmatchcase(name, pattern) and left[name][1].startswith(packages))
            if not names:
                raise LookupError(f"expected a counter like {pattern} in {', '.join(packages)}; edit docs/metrics.toml")
            shown = ", ".join(f"`{name}`{' (gauge)' * left.pop(name)[0]}" for name in names)
            rows.append(f"| {shown} | {meaning} |")
        page += [f"## {title}", "\n".join(["| name | meaning |", "|---|---|", *rows])]
    if left:
        raise LookupError(f"expected a meaning in docs/metrics.toml for {', '.join(left)}")
    return page
