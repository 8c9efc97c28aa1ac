"""Rebuilding a book only around its files' uncertain ranges finds what rebuilding all of it finds."""

import json
import random
from collections import defaultdict
from itertools import pairwise
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest

from relay.model.books.journal import CHECKPOINT_NS, BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.stored import missing_of
from relay.model.books.uncertain_ranges import find_uncertain_ranges, without_withdrawn_duplicates
from relay.model.evidence import find_consecutive_runs
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.tables.read.book_proofs import complete_book_ranges
from relay.tables.read.missing import Evidence, missing
from relay.tables.read.uncertain_ranges import UncertainRanges
from tests.support.feeds.books import pager, table_of

MS = 10**6
T0 = 1_750_000_020_000 * MS
BTC = "BTC/USD.KRAKEN"
ENDS = ["updates are missing", "the connection ended", "unreadable message", None]


def one_run(chance, time_ns, *, crossing=0.02, steps=(0, 300, 900, 6_000, 40_000), ticker=BTC):
    """Return the bodies of a halted market that crosses now and then, and the time of the last."""
    bodies = []
    journal = BookJournal(ticker, store=bodies.append)
    journal.may_cross = True
    levels = PriceLevels(0, 0)
    levels.apply_json(b"[[100, 1]]", b"[[101, 1]]", 0)
    journal.snapshot(levels, time_ns, time_ns, None)
    is_crossed = False
    for step in range(150):
        time_ns += chance.choice(steps) * MS
        if chance.random() < 0.1 or (step > 140 and len(bodies) % 2):
            time_ns += 5_000 * MS
            journal.quiet(time_ns)
            time_ns += 1
            continue
        is_crossed ^= chance.random() < (0.3 if is_crossed else crossing)
        journal.advance(time_ns)
        levels.apply_json(json.dumps([[100, step + 2], [102, int(is_crossed)]]).encode(), b"[]", 0)
        journal.delta(levels, time_ns, time_ns, None)
    if reason := chance.choice(ENDS):
        journal.invalidate(reason, time_ns)
    return bodies, time_ns


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(16))
def test_however_the_rows_are_divided_into_files(seed):
    chance = random.Random(seed)
    crossing = 0.02 if seed % 2 else 0
    bodies = []
    end_ns = T0
    for _ in range(3):
        own, end_ns = one_run(chance, end_ns + chance.choice([-20_000, -1, 1, 30_000]) * MS, crossing=crossing)
        lost = chance.choice([0, 0, 1, 20])
        bodies += own[lost:]
    rows = table_of(bodies)
    cuts = [0, *sorted(chance.sample(range(1, len(rows)), chance.choice([0, 10, 60]))), len(rows)]
    notes = [find_uncertain_ranges(rows[start:end]) for start, end in pairwise(cuts)]
    noted = defaultdict(list)
    for key, ranges in (pair for note in notes for pair in without_withdrawn_duplicates(note)):
        noted[key] += ranges
    as_older_readers_see_them = {BTC: [one for note in notes for one in note.get(BTC, ())]}
    read = pager(rows)
    runs = find_consecutive_runs(rows, "number")
    snapshot = SimpleNamespace(table_id=seed, pages_of=lambda _: read)
    for start_ns, until_ns in [(T0, end_ns), *(sorted(chance.sample(range(T0, end_ns), 2)) for _ in range(3))]:
        within = Range(start_ns, until_ns)
        expected = missing_of(read, within)
        for known in (as_older_readers_see_them, noted):
            uncertain_ranges = UncertainRanges(within, Range(start_ns - CHECKPOINT_NS, 2**62), [known])
            assert missing(BOOK, Evidence(runs, (), read, uncertain_ranges.of(BTC)), within) == expected
        proved = complete_book_ranges(
            snapshot, BTC, np.array([(*run, 0) for run in runs]).T, uncertain_ranges, others=(), within=within
        )
        assert list(proved.holes(within)) == expected


def test_rows_in_any_order_have_the_same_doubts_and_a_sound_book_has_none():
    crossed, _ = one_run(random.Random(1), T0, crossing=0.2)
    sound, _ = one_run(random.Random(1), T0, crossing=0, ticker="ETH/USD.KRAKEN")
    rows = table_of([*crossed, *sound[:-1]])
    shuffled = pa.concat_tables([rows, rows[:5]]).take(random.Random(2).sample(range(len(rows) + 5), len(rows) + 5))
    assert (
        find_uncertain_ranges(shuffled) == find_uncertain_ranges(rows) == find_uncertain_ranges(table_of(crossed)) != {}
    )


def test_updates_that_release_0_3_0_moved_to_one_time_are_a_doubt():
    rows = table_of(one_run(random.Random(1), T0, crossing=0, steps=[3_000])[0][:20])
    times = rows["time_ns"].to_numpy().copy()
    times[5:15] = times[15]
    moved = rows.set_column(rows.schema.get_field_index("time_ns"), rows.schema.field("time_ns"), pa.array(times))
    within = Range(T0, int(times[-1]))
    evidence = Evidence(find_consecutive_runs(moved, "number"), (), pager(moved), find_uncertain_ranges(moved)[BTC])
    assert missing(BOOK, evidence, within) == missing_of(pager(moved), within) != []
