"""Checks that the rows of the last release are still there, and unchanged."""

from collections import Counter

from tests.upgrade.comparison.bars import start_ns
from tests.upgrade.comparison.findings import Series


def compare_kept(series: Series, before: list[dict], after: list[dict]) -> None:
    """``after`` may have more rows and more columns."""
    series.count(len(before))
    if not before:
        return
    columns = list(before[0])
    present = Counter(repr([row[name] for name in columns]) for row in after)
    for row in before:
        text = repr([row[name] for name in columns])
        present[text] -= 1
        if present[text] < 0:
            series.differ("changed or gone", row["time_ns"], text[:400])


def compare_kept_bars(series: Series, before: list[dict], after: list[dict]) -> None:
    """A fetched bar may replace a built one, so a bar only has to be there. Its values are compared with the truth."""
    series.count(len(before))
    present = {(row["period_seconds"], row["start"]) for row in after}
    for row in before:
        if (row["period_seconds"], row["start"]) not in present:
            series.differ("gone", start_ns(row), row)
