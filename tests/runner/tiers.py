"""A pytest plugin: every test is in one tier, and ``--tiers`` selects them. CONTRIBUTING.md says what each is for.

A test's tier is named by its closest marker, or else by ``DEFAULTS``.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping
from pathlib import Path

import pytest

from tests.runner.placement import DEFAULTS

TIERS = ("quick", "test", "ci", "release", "soak")
"""``quick`` is the part of ``make test`` that ``make quick`` runs too."""
MARKED = ("ci", "release", "soak")
USUAL = ("quick", "test", "ci")
"""What plain ``pytest`` runs."""
_OTHER_TIERS = pytest.StashKey[list[str]]()


def is_under(test: str, prefix: str) -> bool:
    """Whether a prefix names a test, its function, its file or one of its folders."""
    return test == prefix or test.startswith((f"{prefix}/", f"{prefix}::", f"{prefix}["))


def look_up(table: Mapping[str, str], test: str) -> str | None:
    """Return the value of the longest prefix of a test's id."""
    prefixes = [prefix for prefix in table if is_under(test, prefix)]
    return table[max(prefixes, key=len)] if prefixes else None


def tier_of(item: pytest.Item) -> str:
    """Return a test's tier."""
    for node in reversed(item.listchain()):
        marked = {marker.name for marker in node.own_markers if marker.name in MARKED}
        if len(marked) > 1:
            raise pytest.UsageError(f"expected one tier for {item.nodeid}, found {sorted(marked)}; remove a marker")
        if marked:
            return marked.pop()
    return look_up(DEFAULTS, item.nodeid) or "ci"


def may_hold(prefix: str, tiers: Collection[str]) -> bool:
    """Whether a path can hold a test of some tiers. Any file can have a marker."""
    if not set(tiers).isdisjoint(MARKED):
        return True
    inner = [tier for key, tier in DEFAULTS.items() if is_under(key, prefix)]
    return any(tier in tiers for tier in (look_up(DEFAULTS, prefix), *inner))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tiers", help=f"some of {','.join(TIERS)}, or all; by default {','.join(USUAL)}, or all with -m")
    parser.addoption("--shuffle", type=int, metavar="SEED", help="run the tests in a random order")


def _wanted(config: pytest.Config) -> tuple[str, ...]:
    given = config.option.tiers
    if given is None:
        return TIERS if config.option.markexpr else USUAL
    if given == "all":
        return TIERS
    wanted = tuple(given.split(","))
    if not set(wanted) <= set(TIERS):
        raise pytest.UsageError(f"expected --tiers to name some of {','.join(TIERS)}, or all, found {given}")
    return wanted


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Importing a file only to deselect its tests would cost the quick tiers much of their time."""
    if collection_path.is_relative_to(config.rootpath / "tests"):
        prefix = collection_path.relative_to(config.rootpath).as_posix()
        if not may_hold(prefix, _wanted(config)):
            return True
    return None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    wanted = _wanted(config)
    kept, dropped = [], []
    for item in items:
        (kept if tier_of(item) in wanted else dropped).append(item)
    config.hook.pytest_deselected(items=dropped)
    if not kept:
        config.stash[_OTHER_TIERS] = sorted({tier_of(item) for item in dropped})
    if config.option.shuffle is not None:
        random.Random(config.option.shuffle).shuffle(kept)
    items[:] = kept


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if others := ",".join(config.stash.get(_OTHER_TIERS, [])):
        wanted = ",".join(_wanted(config))
        terminalreporter.line(f"expected tests of the tiers {wanted}, found only others; add --tiers={others}")
