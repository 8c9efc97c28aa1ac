"""Every test is in exactly one tier and one lane. The plugin refuses a test with the markers of two tiers."""

from pathlib import Path

import pytest

from tests.runner.__main__ import selections
from tests.runner.placement import DEFAULTS, LANES, SOAK_LANES
from tests.runner.tiers import TIERS, is_under, look_up

ROOT = Path(__file__).resolve().parents[2]
FILES = [path.relative_to(ROOT).as_posix() for path in (ROOT / "tests").rglob("test_*.py")]


def test_every_placement_names_tests_that_exist():
    for key in (*DEFAULTS, *LANES, *SOAK_LANES):
        path, _, function = key.partition("::")
        assert any(is_under(file, path) for file in FILES), key
        assert not function or f"def {function.partition('[')[0]}(" in (ROOT / path).read_text(), key


def test_every_file_has_a_tier_and_a_target_runs_every_tier():
    assert {look_up(DEFAULTS, file) for file in FILES} <= set(TIERS)
    targets = (ROOT / "Makefile").read_text() + (ROOT / ".ci" / "run").read_text()
    for tiers in ("$(RUN) quick ", "TIERS ?= quick,test\n", "TIERS=quick,test,ci", "$(RUN) release ", "$(RUN) soak "):
        assert tiers in targets


@pytest.mark.parametrize("table", [LANES, SOAK_LANES])
def test_every_file_is_collected_by_one_lane(table):
    def collects(arguments, file):
        given = {argument.removeprefix("--ignore="): argument for argument in arguments}
        return look_up(given, file) in given

    lanes = selections(table).values()
    assert [file for file in FILES if sum(collects(arguments, file) for arguments in lanes) != 1] == []
