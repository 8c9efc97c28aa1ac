"""Compares books: their samples level by level, and the times of their stored updates."""

from collections import Counter

from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series
from tests.upgrade.comparison.truth import Levels, Truth

REPEATED = "a book update is stored twice, under different numbers (docs/tables.md)"


def compare_samples(series: Series, stored: list[dict], truth: Truth, claim: Claim) -> None:
    for row in stored:
        time_ns = round(row["time"].timestamp()) * 10**9
        if not row["is_valid"]:
            if claim.holds(time_ns):
                series.differ("lost", time_ns, "no book in time that is not missing")
            continue
        series.count(1)
        sides = _side(row, "bids"), _side(row, "asks")
        true = truth.book(time_ns, len(sides[0]))
        wrong = [
            pair for side in zip(sides, true, strict=True) for pair in zip(*side, strict=True) if pair[0] != pair[1]
        ]
        if wrong:
            series.differ("altered", time_ns, f"{len(wrong)} levels, the first stored and true: {wrong[0]}")


def compare_updates(series: Series, stored: list[dict], truth: Truth, claim: Claim) -> None:
    """A later update can hide a lost one from the samples, so each change of the best levels needs its row."""
    series.count(len(stored))
    places = Counter((row["number"], row["part"]) for row in stored)
    times = Counter()
    for row in stored:
        if places[row["number"], row["part"]] > 1:
            series.differ("doubled", row["time_ns"], row)
        elif row["kind"] == "DELTA" and row["has_changes"] and not row["part"]:
            times[row["time_ns"]] += 1
    for _ in range(times.total() - len(times)):
        series.exempt(REPEATED)
    known = {row["time_ns"] for row in stored if row["has_changes"]}
    for true in truth.quotes(claim.span):
        if true.time_ns not in known and claim.holds(true.time_ns):
            series.differ("lost", true.time_ns, true)


def _side(row: dict, name: str) -> Levels:
    depth = sum(column.startswith(name) for column in row) // 2
    return [(row[f"{name}[{level}].price"], row[f"{name}[{level}].amount"]) for level in range(depth)]
