"""Seeds of randomized tests: fixed ones for every run, and new ones for `make soak`. Also a pytest plugin."""

import os
import re
import secrets
import shlex

import pytest

_FIRST = secrets.randbits(31)
_drawn = set()


def new_seeds(count):
    """Return seeds that differ in each run, or only the one that ``MARKET_RELAY_SEED`` names."""
    if named := os.environ.get("MARKET_RELAY_SEED"):
        return [int(named)]
    drawn = range(_FIRST, _FIRST + count)
    _drawn.update(drawn)
    return list(drawn)


def seeds(*fixed, new):
    """Return the parameters of a test, with the new seeds in the tier ``soak``. A test's id names its seed."""
    return [*fixed, *(pytest.param(seed, marks=pytest.mark.soak) for seed in new_seeds(new))]


def pytest_report_collectionfinish(items):
    if _drawn and any(item.get_closest_marker("soak") for item in items):
        return f"new seeds count up from {_FIRST}"
    return []


def pytest_terminal_summary(terminalreporter):
    """The id of a failure does not select it in a later run, which has other seeds."""
    for report in terminalreporter.getreports("failed"):
        for seed in _drawn.intersection(map(int, re.findall(r"\d+", report.nodeid))):
            terminalreporter.line(
                f"MARKET_RELAY_SEED={seed} .venv/bin/pytest --tiers=soak {shlex.quote(report.nodeid)}"
            )
