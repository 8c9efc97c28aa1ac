"""Seeds of randomized tests: fixed ones for every run, and new ones for `make soak`."""

import functools
import os
import secrets

import pytest


@functools.cache
def _first_new_seed():
    first = secrets.randbits(31)
    print(f"new seeds count up from {first}")  # noqa: T201
    return first


def new_seeds(count):
    """Return seeds that differ in each run, or only the one that ``MARKET_RELAY_SEED`` names."""
    if named := os.environ.get("MARKET_RELAY_SEED"):
        return [int(named)]
    return list(range(_first_new_seed(), _first_new_seed() + count))


def seeds(*fixed, new):
    """Return the parameters of a test, with the new seeds in the tier ``soak``. A test's id names its seed."""
    return [*fixed, *(pytest.param(seed, marks=pytest.mark.soak) for seed in new_seeds(new))]
