"""Trades without consecutive ids that share a timestamp keep the exchange's order, whichever sources they are from."""

import time
from itertools import accumulate, groupby, pairwise
from random import Random

import pyarrow as pa
import pytest

from relay.errors import RetryableError
from relay.model.evidence import UNORDERED_NUMBER
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, intersect
from relay.model.times import format_ns
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.rows.spans import spans_table
from relay.tables.store.batches import FeedBatch, FetchBatch
from relay.tables.store.commit import commit_spans_around
from relay.tables.store.rules.met_copies import MOVE
from relay.tables.store.write import Policy, store
from relay_client.cli.data import command as data
from spark_jobs.imports.cli import command
from tests.integration.spark_jobs.imports.test_fill import BYBIT, MS, Installation, at, table, trade
from tests.integration.spark_jobs.imports.test_overlapping_attempts import with_column
from tests.support.seeds import seeds

TRADES = 60
MARKETS = 30
TIMES = [at(1), at(2), at(2), at(2), at(3)]


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Installation(tmp_path / "ours")


def recorded(ticker, times, runs):
    """Return the trades of some runs, as a feed numbers them. A trade's id is its place in the exchange's order."""
    rows = []
    for run in runs:
        lowest = rows[-1]["trade_number"] + 1_000 if rows else 0
        for number, place in enumerate(run, max(lowest, times[run[0]] // 1_000)):
            rows.append(trade(2 * place, time_ns=times[place], trade_number=number, exchange_trade_id=f"id-{place}"))
    return table(TICK, ticker, rows)


def runs_with_outages(random):
    """A connection may begin and end amid the trades of a timestamp."""
    edges = sorted(random.sample(range(TRADES + 1), 2 * random.randint(1, 4)))
    return [range(start, stop) for start, stop in zip(edges[::2], edges[1::2], strict=True)]


def sink(installation, parts):
    batch = FeedBatch(installation.writer.version("ticks"), pa.concat_tables(parts), time.time_ns())
    commit(installation, store(batch, Policy.APPEND))


def commit(installation, pending):
    with commit_spans_around(spans_table(pending.spans), installation.writer.merge_spans):
        installation.writer.commit_series("ticks", [pending])


def fetch(installation, rows):
    rows = with_column(rows, "fetched_from", ["api"] * len(rows))
    claimed = {"start": at(0), "end": at(4)}
    record = PastRows(ticker=BYBIT, kind=TICK.name, source="api", fetched_at=time.time_ns(), spans=[claimed])
    commit(installation, store(FetchBatch(installation.writer.version("ticks"), rows, [record]), Policy.FILL))


def stored_ids(installation):
    return "".join(str(int(row["price"]) - 100) for row in installation.rows(TICK, BYBIT))


def missing_of(installation):
    return installation.reader.missing(TICK, BYBIT, within=Range(at(0), at(4)))


def marked_times(installation, ticker):
    spans = installation.reader.read_spans(TICK, ticker, within=Range(at(-1), at(1_000))).to_pylist()
    return [span["start_ns"] for span in spans if span["last_number"] == UNORDERED_NUMBER]


def without_some(runs, random):
    """A socket may leave trades out unnoticed."""
    return [[run[0], *(one for one in run[1:] if random.random() > 0.1)] for run in runs]


@pytest.mark.parametrize("case", ["stored", "waiting"])
@pytest.mark.parametrize("leaves_out", ["nobody", "ours", "theirs"])
@pytest.mark.parametrize("seed", seeds(1, new=5))
def test_a_complete_instant_has_the_order_of_the_exchange(ours, tmp_path, seed, case, leaves_out):
    random = Random(seed)
    theirs = Installation(tmp_path / "theirs")
    tickers = [f"C{index}/USDT.BYBIT" for index in range(MARKETS)]
    batches = [[], [], []]
    copies = []
    sources = {}
    for ticker in tickers:
        times = [at(0) + step * MS for step in accumulate(random.choices([0, 0, 0, 1, 300], k=TRADES))]
        our_runs = runs_with_outages(random)
        their_runs = runs_with_outages(random)
        if leaves_out == "ours":
            our_runs = without_some(our_runs, random)
        if leaves_out == "theirs":
            their_runs = without_some(their_runs, random)
        sources[ticker] = [*our_runs, *their_runs]
        own = recorded(ticker, times, our_runs)
        cuts = [len(own)] * 2 if case == "stored" else sorted(random.choices(range(len(own) + 1), k=2))
        for batch, (start, stop) in zip(batches, pairwise([0, *cuts, len(own)]), strict=True):
            batch.append(own[start:stop])
        copies.append(recorded(ticker, times, their_runs))
    sink(theirs, copies)
    sink(ours, batches[0])
    ours.fill(theirs.data)
    sink(ours, batches[1])
    sink(ours, batches[2])

    mixed = 0
    for ticker in tickers:
        assert (case, leaves_out) != ("stored", "nobody") or not marked_times(ours, ticker), ticker
        missing = ours.reader.missing(TICK, ticker, within=Range(at(-1), at(1_000)))
        for time_ns, instant in groupby(ours.rows(TICK, ticker), lambda row: row["time_ns"]):
            if intersect(Range(time_ns, time_ns + 1), missing):
                continue
            rows = list(instant)
            places = [int(row["price"]) - 100 for row in rows]
            # If a socket has left trades out, there may be two whose order no source has.
            for known in [places] if leaves_out == "nobody" else sources[ticker]:
                compared = [place for place in places if place in known]
                assert compared == sorted(set(compared)), ticker
            mixed += len({row["imported_from"] for row in rows}) > 1
    assert mixed, "no complete timestamp has trades of both sources"


@pytest.mark.parametrize("stored", [range(4), range(1, 5), range(4, 5), range(4, 6)])
def test_fetched_trades_surround_the_recorded_ones_of_their_timestamp(ours, stored):
    times = [at(1)] * 6
    sink(ours, [recorded(BYBIT, times, [stored])])
    fetch(ours, recorded(BYBIT, times, [range(6)]))
    assert (stored_ids(ours), missing_of(ours)) == ("012345", [])


def test_a_timestamp_is_missing_if_a_fetched_trade_belongs_between_consecutive_numbers(ours):
    sink(ours, [recorded(BYBIT, TIMES, [[0, 1, 3, 4]])])
    for _ in range(2):
        fetch(ours, recorded(BYBIT, TIMES, [range(5)]))
        assert sorted(stored_ids(ours)) == list("01234")
        assert missing_of(ours) == [Range(at(2), at(2) + 1)]


def test_a_deletion_and_a_fetch_mend_the_order(ours):
    sink(ours, [recorded(BYBIT, TIMES, [[0, 1, 3, 4]])])
    fetch(ours, recorded(BYBIT, TIMES, [range(5)]))
    ours.run(data, "delete", BYBIT, "--kind", "tick", "--start", format_ns(at(2)), "--end", format_ns(at(3)), "--yes")
    fetch(ours, recorded(BYBIT, TIMES, [range(5)]))
    assert (stored_ids(ours), missing_of(ours)) == ("01234", [])


def import_trades(installation, places, *options):
    lines = [f"id-{place},{TIMES[place] // MS},{100 + place},1,buy" for place in places]
    path = installation.data / "trades.csv"
    path.write_text("\n".join(["id,timestamp,price,amount,side", *lines, ""]))
    installation.run(command, path, "--ticker", BYBIT, "--complete", *options)


def is_complete(installation, time_ns):
    return not intersect(Range(time_ns, time_ns + 1), missing_of(installation))


@pytest.mark.parametrize(("places", "is_mended"), [(range(5), True), (range(2), False), (range(3, 5), False)])
def test_only_a_file_with_the_whole_timestamp_mends_the_order(ours, places, is_mended):
    sink(ours, [recorded(BYBIT, TIMES, [[0, 1, 3, 4]])])
    fetch(ours, recorded(BYBIT, TIMES, [range(5)]))
    import_trades(ours, places, "--replace")
    assert sorted(stored_ids(ours)) == list("01234")
    assert (stored_ids(ours) == "01234", is_complete(ours, at(2))) == (is_mended, is_mended)


@pytest.mark.parametrize("stored", [range(2), range(3), range(2, 3), range(3, 5)])
def test_an_import_continues_the_order_of_a_recording_that_ends_or_begins_amid_a_timestamp(ours, stored):
    sink(ours, [recorded(BYBIT, TIMES, [stored])])
    for _ in range(2):
        import_trades(ours, range(5))
        assert (stored_ids(ours), is_complete(ours, at(2))) == ("01234", True)


def test_a_timestamp_is_missing_if_an_imported_trade_belongs_between_consecutive_numbers(ours):
    sink(ours, [recorded(BYBIT, TIMES, [[1, 3]])])
    import_trades(ours, range(5))
    assert (sorted(stored_ids(ours)), is_complete(ours, at(2))) == (list("01234"), False)


@pytest.mark.parametrize("places", [range(2), range(2, 5), range(3, 5)])
def test_a_replacement_of_a_part_of_a_timestamp_keeps_its_order(ours, places):
    sink(ours, [recorded(BYBIT, TIMES, [range(5)])])
    import_trades(ours, places, "--replace")
    assert stored_ids(ours) == "01234"


@pytest.mark.parametrize("cut", range(5))
@pytest.mark.parametrize(("age", "has_ids"), [(-(10**8), True), (10**8, True), (10**8, False)])
def test_a_timestamp_is_missing_if_a_waiting_trade_belongs_between_fetched_ones(ours, age, has_ids, cut):
    fetched = recorded(BYBIT, TIMES, [[0, 1, 3, 4]])
    own = recorded(BYBIT, TIMES, [range(5)])
    own = with_column(own, "trade_number", own["trade_number"].to_numpy() + age)
    if not has_ids:
        fetched, own = (with_column(rows, "exchange_trade_id", [None] * len(rows)) for rows in (fetched, own))
    fetch(ours, fetched)
    sink(ours, [own[:cut]])
    sink(ours, [own[cut:]])
    assert sorted(stored_ids(ours)) == list("01234")
    assert missing_of(ours) == [Range(at(2), at(2) + 1)]


def test_a_timestamp_is_missing_if_a_waiting_feed_ends_with_the_trade_that_a_fetch_lacks(ours):
    fetch(ours, recorded(BYBIT, TIMES, [[0, 2, 3, 4]]))
    own = recorded(BYBIT, TIMES, [range(2)])
    sink(ours, [with_column(own, "trade_number", own["trade_number"].to_numpy() + 10**8)])
    assert (sorted(stored_ids(ours)), missing_of(ours)) == (list("01234"), [Range(at(2), at(2) + 1)])


def test_a_timestamp_is_missing_if_a_waiting_feed_lacks_the_only_trade_that_a_fill_has_of_it(ours, tmp_path):
    theirs = Installation(tmp_path / "theirs")
    sink(theirs, [recorded(BYBIT, TIMES, [[3]])])
    ours.fill(theirs.data)
    sink(ours, [recorded(BYBIT, TIMES, [[0, 1, 2, 4]])])
    assert (sorted(stored_ids(ours)), marked_times(ours, BYBIT)) == (list("01234"), [at(2)])


def test_a_complete_timestamp_is_missing_once_a_fill_adds_a_trade_whose_place_no_source_has(ours, tmp_path):
    theirs = Installation(tmp_path / "theirs")
    times = [at(2) + step * MS for step in (-1, 0, 0, 0, 1, 2, 3)]
    sink(ours, [recorded(BYBIT, times, [[0, 1, 2, 4, 5]])])
    sink(theirs, [recorded(BYBIT, times, [range(3, 7)])])
    assert is_complete(ours, at(2))
    ours.fill(theirs.data)
    assert (sorted(stored_ids(ours)), is_complete(ours, at(2))) == (list("0123456"), False)


@pytest.mark.parametrize(("lowered_by", "is_marked"), [(0, False), (MOVE, True)])
def test_a_run_keeps_its_own_order_unless_its_numbers_were_moved(ours, lowered_by, is_marked):
    own = recorded(BYBIT, TIMES, [[0, 3, 1, 2, 4]])
    sink(ours, [with_column(own, "trade_number", own["trade_number"].to_numpy() - lowered_by)])
    fetch(ours, recorded(BYBIT, TIMES, [range(5)]))
    assert (stored_ids(ours), marked_times(ours, BYBIT)) == ("03124", [at(2)] * is_marked)


def test_a_repeated_record_marks_no_timestamp_whose_order_is_right(ours):
    own = recorded(BYBIT, TIMES, [range(5)])
    sink(ours, [own[:2]])
    fetch(ours, own)
    sink(ours, [own[1:3]])
    sink(ours, [own[3:]])
    assert (stored_ids(ours), missing_of(ours)) == ("01234", [])


def test_a_waiting_trade_is_kept_although_another_attempts_copy_of_a_fetched_one_has_its_number(ours):
    times = [at(1), at(1), at(2), at(3), at(5)]
    fetch(ours, recorded(BYBIT, times, [range(4)]))
    sink(ours, [recorded(BYBIT, times, [range(4)]), recorded(BYBIT, times, [range(1, 5)])])
    assert stored_ids(ours) == "01234"


def test_a_micro_batch_is_repeated_if_a_fill_before_its_commit_calls_for_a_mark(ours, tmp_path):
    theirs = Installation(tmp_path / "theirs")
    sink(theirs, [recorded(BYBIT, TIMES, [[0, 1, 3, 4]])])
    own = recorded(BYBIT, TIMES, [range(5)])
    pending = store(FeedBatch(ours.writer.version("ticks"), own, time.time_ns()), Policy.APPEND)
    ours.fill(theirs.data)
    with pytest.raises(RetryableError, match="is repeated"):
        commit(ours, pending)
    sink(ours, [own])
    assert marked_times(ours, BYBIT) == [at(2)]


def test_a_copy_of_a_marked_timestamp_is_missing_too(ours, tmp_path):
    theirs = Installation(tmp_path / "theirs")
    sink(theirs, [recorded(BYBIT, TIMES, [[0, 1, 3, 4]])])
    fetch(theirs, recorded(BYBIT, TIMES, [range(5)]))
    ours.fill(theirs.data)
    assert sorted(stored_ids(ours)) == list("01234")
    assert missing_of(ours) == [Range(at(2), at(2) + 1)]
