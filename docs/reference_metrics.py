"""Writes ``metrics.md``: the counters that the source names, with the meanings in ``metrics.toml``."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

__all__ = ["counters", "metrics_page"]

_ROOT = Path(__file__).resolve().parents[1]
_PACKAGES = ("relay", "ingestors", "spark_jobs", "clients/python/relay_client")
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
