"""If memory runs out, a large read goes before the platform beside it."""

from pathlib import Path

from relay.cli.main import root
from tests.support.commands import run_command


def _score():
    return int(Path("/proc/self/oom_score_adj").read_text())


def test_a_query_has_the_highest_score_while_it_runs_and_a_part_keeps_its_own(monkeypatch):
    own = _score()
    seen = []
    monkeypatch.setattr(root, "callback", lambda: seen.append(_score()))
    for command in ("sql", "gateway"):
        run_command([command, "--help"], environment={})
    assert seen == [1_000, own]
