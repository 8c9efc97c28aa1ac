"""What a run says about its journals: progress, the cost of each file, and totals."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from tests.runner.journal import Entry
from tests.runner.results import Result

COST_COLUMNS = ("cpu_s", "waiting_s", "tests", "file")


def clock(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"


def progress(lanes: Mapping[str, Sequence[Entry]], elapsed_s: float) -> str:
    """Return one line: how far each lane has come."""
    parts = []
    for name, entries in lanes.items():
        outcomes = Counter(entry.outcome for entry in entries if "::" in entry.test)
        selected = sum(entry.selected for entry in entries)
        failed = f" ({outcomes['failed']} FAILED)" if outcomes["failed"] else ""
        if selected:
            parts.append(f"{name} {outcomes.total()}/{selected}{failed}")
    return f"[{clock(elapsed_s)}] {', '.join(parts) or 'collecting'}"


def costs(entries: Sequence[Entry]) -> list[tuple[float, float, int, str]]:
    """Return ``COST_COLUMNS`` for each file, the costliest first. Waiting includes the wait for a free core."""
    files: defaultdict[str, list[Entry]] = defaultdict(list)
    for entry in entries:
        files[entry.file].append(entry)
    rows = []
    for file, own in files.items():
        cpu_s = sum(entry.cpu_s for entry in own)
        waiting_s = max(0.0, sum(entry.elapsed_s for entry in own) - cpu_s)
        rows.append((round(cpu_s, 1), round(waiting_s, 1), len(own), file))
    return sorted(rows, reverse=True)


def covered(entries: Sequence[Entry]) -> list[str]:
    """Return a line for each test function: how many of its cases ended in which way."""
    functions: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for entry in entries:
        if entry.outcome:
            functions[entry.test.partition("[")[0]][entry.outcome] += 1
    return [
        f"{name}: {', '.join(f'{count} {outcome}' for outcome, count in sorted(outcomes.items()))}"
        for name, outcomes in sorted(functions.items())
    ]


def unfinished(entries: Sequence[Entry]) -> dict[str, int]:
    """Return how many of the selected tests were stopped, and how many never began. Zeros are left out."""
    stopped = sum(entry.outcome == "stopped" for entry in entries)
    not_run = sum(entry.selected for entry in entries) - sum("::" in entry.test for entry in entries)
    return {name: count for name, count in (("stopped", stopped), ("not run", not_run)) if count > 0}


def counts(entries: Sequence[Entry]) -> str:
    outcomes = Counter(entry.outcome for entry in entries)
    shown = unfinished(entries) | {name: outcomes[name] for name in ("passed", "failed", "skipped")}
    return ", ".join(f"{count} {name}" for name, count in shown.items())


def totals(entries: Sequence[Entry], elapsed_s: float, verdict: str) -> str:
    """Return the last line of a run."""
    cpu_s = sum(entry.cpu_s for entry in entries)
    line = f"{verdict} after {clock(elapsed_s)}, with {clock(cpu_s)} of CPU: {counts(entries)}"
    reasons = Counter(" ".join(entry.reason.split()) for entry in entries if entry.outcome == "skipped")
    if reasons:
        line += f" ({'; '.join(f'{count}: {reason}' for reason, count in reasons.most_common())})"
    return line


def passed_earlier(results: Mapping[str, Result], sources: str) -> str:
    """Return the end of a continued run's last line; empty if no test has passed before it."""
    passed = [result for result in results.values() if result.outcome == "passed"]
    if not passed:
        return ""
    outdated = sum(not sources or result.sources != sources for result in passed)
    return f"; {len(passed)} passed earlier" + (f", {outdated} of them with other sources" if outdated else "")
