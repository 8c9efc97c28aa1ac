"""Prints the result of a run, which ends with one line."""

import json
from collections import defaultdict
from pathlib import Path

from tests.upgrade.comparison.findings import Findings
from tests.upgrade.comparison.floors import FULL_MINUTES
from tests.upgrade.comparison.folder import compare_folder
from tests.upgrade.journal import say

_SHOWN_MAX = 2


def report(folder: Path) -> bool:
    """Compare a run's folder with the truth, and return whether the run has passed."""
    run = json.loads((folder / "run.json").read_text())
    steps = json.loads((folder / "steps.json").read_text())
    failed = [step["name"] for step in steps if step["failure"]]
    findings = Findings()
    if (folder / "after" / "claims.json").exists():
        findings = compare_folder(folder, say)
    else:
        failed.append("comparison, for which nothing was saved")
    _list_differences(findings, folder / "differences.txt")
    for limit, count in findings.exemptions.most_common():
        say(f"exempt {count:>7,}  {limit}")
    for name in failed:
        say(f"failed step: {name}")
    has_passed = not failed and not findings.differences
    is_rehearsal = run["minutes"] < FULL_MINUTES or run["only"]
    rows = ", ".join(f"{count:,} {kind}" for kind, count in findings.rows.items())
    say(
        f"{'PASS' if has_passed else 'FAIL'} {'rehearsal, ' if is_rehearsal else ''}{run['minutes']} minutes, "
        f"seed {run['seed']}: rows {rows or 'none'}; {findings.exemptions.total():,} exemptions; "
        f"{len(failed)} of {len(steps)} steps failed; {len(findings.differences):,} unexplained differences"
    )
    return has_passed


def _list_differences(findings: Findings, path: Path) -> None:
    path.write_text("".join(f"{one}\n" for one in findings.differences))
    groups = defaultdict(list)
    for one in findings.differences:
        groups[one.ticker, one.kind, one.what].append(one)
    for group, differences in groups.items():
        say(f"{len(differences):,} times {' '.join(group)}")
        for one in differences[:_SHOWN_MAX]:
            say(f"    {str(one)[:400]}")
    if groups:
        say(f"all differences are in {path}")
