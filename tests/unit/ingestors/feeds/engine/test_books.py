"""Each exchange's book, through its adapter and the engine, equals the simulated exchange's or is unavailable."""

import random

import pyarrow as pa
import pytest

from ingestors.exchanges.binance.books import BinanceQuoteProtocol
from ingestors.exchanges.kraken.books import KrakenQuoteProtocol
from ingestors.feeds.engine.books import buffer
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.books.schedule import BookAction
from ingestors.feeds.engine.connections.isolation import FaultIsolatingProtocol
from ingestors.feeds.engine.freshness import ConnectionFreshness
from ingestors.feeds.engine.values import BadMessage, BookChange, Leave, LostCause
from relay.model.books.journal import BookJournal
from relay.model.books.levels import is_best_within_bounds
from relay.model.books.stored import missing_of
from relay.model.books.updates import update_pages
from relay.model.books.validity import shows_loss, shows_skipped_update
from relay.model.evidence import find_consecutive_runs
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.tables.read.grading import grade_time
from relay.tables.read.missing import Evidence
from tests.support.feeds.book_world import PROTOCOLS, START_NS, TURN_NS, BookWorld, Kept
from tests.support.feeds.books import levels_of, pager, step_levels, stored_books, table_of
from tests.support.seeds import seeds

S = 10**9
APIS = list(PROTOCOLS)


def check(world, depth=10):
    """Compare the stored book at the time of each delta with the model's; return how many there were."""
    count = 0
    for ticker, kept in world.books.items():
        model, rows = world.markets[ticker].book, list(map(BookUpdate.FromString, kept.stored))
        losses = sum(shows_loss(row.reason) or shows_skipped_update(row.reason) for row in rows)
        times = sorted({row.timestamp for row in rows if row.kind == BookUpdate.DELTA})
        books = stored_books(pager(table_of(kept.stored), 7), times, depth)
        # The book is unknown at the time of the last update before each loss.
        assert books.count(None) <= losses
        for time_ns, book in zip(times, books, strict=True):
            if book is not None and book.is_complete:
                assert levels_of(book) == step_levels(model.state(model.position_at(time_ns)), depth or None)
                count += 1
    return count


@pytest.mark.parametrize("api", APIS)
def test_an_undisturbed_book_equals_the_model_at_its_whole_depth(api):
    world = BookWorld(api, ["BTC"]).run(20)
    assert check(world, 25 if api == "kraken" else 0) > 15
    assert world.counts == {"snapshots": 1}


@pytest.mark.parametrize("seed", seeds(1, new=38))
@pytest.mark.parametrize("api", APIS)
def test_no_book_is_wrong_under_faults_and_all_come_back(api, seed):
    world = BookWorld(api, seed=seed).run(5)
    world.fault("double", channel="books", percent=10)
    # Only a checksum shows an altered amount, and nothing shows a message that Coinbase Exchange drops.
    kinds = ["bad_json", "truncated", *["drop"] * (api != "coinbase"), *["alter"] * (api == "kraken")]
    for kind in kinds:
        world.fault(kind, channel="books", percent=2, count=2)
    world.run(100).fault("disconnect", count=1)
    world.run(10).faults.clear()
    for _ in range(1_300):
        if world.run(1).is_valid:
            break
    assert world.is_valid
    assert world.counts["invalidated"] >= 2
    assert check(world) > 10


@pytest.mark.parametrize(
    ("api", "kind", "reason"),
    [
        ("kraken", "alter", "checksum"),
        ("binance", "drop", "updates are missing"),
        ("binance", "reset_sequence", "sequence fell"),
        *((api, "truncated", "unreadable") for api in APIS),
    ],
)
def test_a_bad_book_is_invalidated_with_its_reason_and_resynchronized_alone(api, kind, reason):
    world = BookWorld(api).run(10)
    world.fault(kind, channel="books", symbol="BTC/*", count=1)
    world.run(25)
    (_, hit), (_, other) = world.books.items()
    assert [reason in text for text in hit.reasons] == [True]
    assert (other.reasons, world.is_valid, world.hub.connects) == ([], True, 1)
    assert check(world) > 40


def test_a_hole_in_the_sequence_of_a_connection_invalidates_all_of_its_books():
    world = BookWorld("coinbase-advanced").run(10)
    world.fault("drop", channel="books", count=1)
    assert [len(kept.reasons) for kept in world.run(20).books.values()] == [1, 1]
    assert world.is_valid
    check(world)


@pytest.mark.parametrize("api", APIS)
def test_a_planned_reconnect_overlaps_and_keeps_the_books(api):
    world = BookWorld(api).run(10)
    [connection] = world.plan._connections.values()
    world.plan._leave(connection, Leave(LostCause.DISCONNECT, "24 hours", is_planned=True), world.now_ns)
    world.run(40)
    assert (world.hub.connects, world.hub.clients, world.counts["invalidated"]) == (2, 1, 0)
    assert len(world.fetches) == 2 * (api == "binance")
    assert check(world) > 80


@pytest.mark.parametrize("api", ["bybit", "okx", "deribit"])
def test_no_update_is_skipped_when_a_new_connection_is_ahead_of_the_one_that_it_replaces(api):
    def updates(world):
        [kept] = world.books.values()
        rows = list(map(BookUpdate.FromString, kept.stored))
        # The stand-in for Bybit counts each connection's updates from 1, so no sequence links two of its connections.
        assert kept.journal.runs == (world.hub.connects if api == "bybit" else 1)
        times = Range(rows[0].timestamp, rows[-1].timestamp)
        assert missing_of(pager(table_of(kept.stored)), times) == []
        read = pa.concat_tables(page for page, _, _ in update_pages(pager(table_of(kept.stored)), times))
        return [row["time_ns"] for row in read.to_pylist() if row["kind"] == "DELTA"]

    def world():
        return BookWorld(api, ["BTC"], tracks_freshness=True).run(10)

    replaced = world()
    [connection], [link] = replaced.plan._connections.values(), replaced.sockets.links.values()
    replaced.plan._leave(connection, Leave(LostCause.DISCONNECT, "24 hours", is_planned=True), replaced.now_ns)
    # The old connection's messages stay on their way for a while.
    link.due = lambda _: ()
    replaced.run(4)
    del link.due
    replaced.run(36)
    assert (replaced.hub.connects, replaced.hub.clients, replaced.counts["invalidated"]) == (2, 1, 0)
    assert updates(replaced) == updates(world().run(40))


def test_a_book_is_not_left_on_a_new_connection_that_ends_while_it_takes_over():
    world = BookWorld("coinbase", ["BTC"]).run(10)
    [connection] = world.plan._connections.values()
    world.plan._leave(connection, Leave(LostCause.DISCONNECT, "", is_planned=True), world.now_ns)
    world.run(3)
    world.sockets.cut(2)
    assert not world.is_valid
    assert world.run(40).is_valid
    check(world)


def test_deltas_wait_for_a_slow_snapshot_and_an_old_one_is_fetched_again():
    world = BookWorld("binance", ["BTC"])
    world.fetch_turns, world.fetch_age_ns = 20, 30 * S
    [kept] = world.run(30).books.values()
    assert (kept.published, kept.journal.reason) == ([], "the exchange's snapshot is older than its stream")
    world.fetch_age_ns = 0
    assert world.run(50).is_valid
    assert check(world, 0) > 20


def test_a_new_snapshot_is_fetched_before_the_price_leaves_the_range_of_the_last():
    world = BookWorld("binance", ["BTC"], limit=2).run(600)
    [kept] = world.books.values()
    snapshots = [one for one in map(BookUpdate.FromString, kept.published) if one.kind == BookUpdate.SNAPSHOT]
    assert all(0 < one.complete_from < one.complete_to for one in snapshots)
    assert (kept.reasons, world.counts["refreshed"]) == ([], len(snapshots) - 1)
    assert len(snapshots) > 1
    assert check(world, 1) > 50


@pytest.mark.parametrize("api", APIS)
def test_a_finer_price_step_keeps_old_levels_exact_and_brings_a_snapshot(api):
    world = BookWorld(api, ["BTC"]).run(10)
    [kept] = world.books.values()
    before = kept.journal.levels.decimals[0]
    world.fault("finer_step")
    world.run(10)
    assert (kept.journal.levels.decimals[0], kept.reasons) == (before + 1, [])
    assert [BookUpdate.FromString(body).kind for body in kept.published].count(BookUpdate.SNAPSHOT) == 2
    check(world)


@pytest.mark.parametrize("api", APIS[1:])
def test_a_message_over_the_limit_fails_its_book_and_names_the_setting(api):
    world = BookWorld(api, bytes_max=1_500).run(8)
    assert all("socket_message_bytes_max" in kept.journal.reason for kept in world.books.values())


def test_books_are_spread_over_connections():
    world = BookWorld("coinbase-advanced", ["BTC", "ETH", "SOL", "XRP", "DOGE"], tickers_max=2).run(30)
    assert (world.hub.clients, world.is_valid) == (3, True)


def delta(sequence, previous, price=100, seconds=0):
    time_ns = START_NS + int(seconds * S)
    return BookChange("T", b"[[%d,1]]" % price, b"", time_ns, time_ns, sequence=sequence, previous=previous)


def started(*, is_fetched=False, limit=0):
    kept = Kept("T", (0, 0), is_fetched=is_fetched, count=lambda _: None)
    kept.engine.on_connected(START_NS)
    snapshot = BookChange("T", b"[[99,1],[90,1]]", b"[[101,1],[110,1]]", 0, START_NS, True, 50, limit=limit)
    (kept.engine.on_fetched if is_fetched else kept.engine.on_change)(snapshot)
    return kept


def test_a_chain_of_previous_numbers_may_stand_still_and_fall():
    kept = started()
    for sequence, previous in [(60, 50), (60, 60), (3, 60), (9, 3)]:
        kept.engine.on_change(delta(sequence, previous))
    assert (kept.journal.sequence, len(kept.published), kept.reasons) == (9, 5, [])


def test_outside_the_range_of_its_snapshot_a_book_is_incomplete():
    kept = started(is_fetched=True, limit=2)
    assert kept.journal.levels is None
    kept.engine.on_change(BookChange("T", b"[[99,0],[90,0],[80,1]]", b"", START_NS, START_NS, False, 51, 50))
    assert kept.journal.bounds == (90, 110)
    assert not is_best_within_bounds(kept.journal.levels.best(), kept.journal.bounds)
    assert kept.engine.on_timer(START_NS + TURN_NS) is BookAction.FETCH


def test_a_quiet_fetched_book_is_shown_after_a_second():
    kept = started(is_fetched=True)
    kept.engine.on_timer(START_NS + S)
    assert kept.journal.sequence == 50


def test_until_a_snapshot_is_requested_only_recent_deltas_wait_and_the_last_still_shows_an_old_snapshot():
    kept = Kept("T", (0, 0), is_fetched=True, count=lambda _: None)
    kept.engine.on_connected(START_NS)
    for second in range(10):
        kept.engine.on_change(delta(second + 1, second, seconds=second))
    kept.engine.drop_stale_deltas(START_NS + 9 * S)
    assert [change.sequence for change in kept.engine._buffer.after(0)] == [8, 9, 10]
    kept.engine.drop_stale_deltas(now_ns := START_NS + 60 * S)
    kept.engine.on_fetched(BookChange("T", b"[[99,1]]", b"", 0, now_ns, True, 8))
    assert kept.journal.reason == "the exchange's snapshot is older than its stream"
    kept.engine.on_fetched(BookChange("T", b"[[99,1]]", b"", 0, now_ns, True, 9))
    assert kept.journal.sequence == 10


def test_a_book_that_stays_crossed_is_resynchronized_unless_its_market_is_halted():
    kept = started()
    kept.engine.on_change(delta(51, 50, price=105))
    assert kept.engine.on_timer(START_NS + 4 * S) is kept.engine.on_timer(START_NS + 9 * S, is_trading=False) is None
    assert kept.engine.on_timer(START_NS + 9 * S) is BookAction.RESUBSCRIBE
    assert kept.reasons == ["the book stayed crossed for 5 s"]


def test_retries_back_off_to_a_minute_and_waiting_deltas_are_bounded(monkeypatch):
    monkeypatch.setattr(buffer, "BUFFERED_MAX", 5)
    kept, asked = Kept("T", (0, 0), is_fetched=True, count=lambda _: None), []
    kept.engine.on_connected(START_NS)
    for second in range(600):
        kept.engine.on_change(delta(second + 1, second, seconds=second))
        if action := kept.engine.on_timer(START_NS + second * S):
            asked.append(second)
        if action is BookAction.FETCH:
            kept.engine.on_fetch_failed("429", START_NS + second * S)
    assert (asked[-1] - asked[-2], len(kept.engine._buffer.after(0)), kept.journal.reason) == (60, 5, "429")


@pytest.mark.parametrize("api", APIS)
def test_no_damaged_message_raises_and_none_that_is_cut_short_passes_unnoticed(api):
    world, rng = BookWorld(api, ["BTC"]).run(6), random.Random(1)
    [connection], [(ticker, kept)] = world.sockets.links.values(), world.books.items()
    [listing] = world.plan._connections[1].listings.values()
    world.now_ns += TURN_NS
    world.hub.turn(world._moment)
    text = max((item for item in connection.inbox if isinstance(item, bytes)), key=len)
    seeds = [
        text,
        b'{"stream":"btcusdt@bookTicker","data":{"u":5,"s":"BTCUSDT","b":"1.5","B":"2","a":"1.6","A":"3"}}',
        b'{"channel":"ticker","type":"update","data":[{"symbol":"BTC/USD","bid":1,"bid_qty":2,"ask":3,"ask_qty":4}]}',
    ]
    for _ in range(400):
        protocols = [
            FaultIsolatingProtocol(make(), bytes_max=10**6)
            for make in (PROTOCOLS[api], BinanceQuoteProtocol, KrakenQuoteProtocol)
        ]
        for protocol, seed in zip(protocols, seeds, strict=True):
            protocol.subscribe([listing])
            damaged = bytearray(seed)
            at = rng.randrange(min(len(seed), 200))
            damaged[at : at + rng.randrange(3)] = rng.choice([b"", b"9" * 30, b"-", b'"', b"null", rng.randbytes(1)])
            for event in protocol.on_message(bytes(damaged), world.now_ns):
                if isinstance(event, BookChange):
                    kept.engine.on_change(event)
        protocol = FaultIsolatingProtocol(PROTOCOLS[api](), bytes_max=10**6)
        protocol.subscribe([listing])
        [event] = protocol.on_message(text[: rng.randrange(len(text))], world.now_ns)
        assert (type(event), event.ticker) == (BadMessage, ticker)


@pytest.mark.parametrize(
    ("connection", "sequence", "bid", "is_missing", "runs"),
    [
        pytest.param(1, 55, 7, True, 2, id="lost"),
        pytest.param(1, 1, 7, True, 2, id="restarted"),
        pytest.param(1, 52, 7, False, 2, id="in place of an update"),
        pytest.param(2, 55, 7, True, 2, id="a connection ahead"),
        pytest.param(1, 55, 6, True, 2, id="lost updates that cancel each other"),
        pytest.param(1, 1, 6, False, 2, id="restarted and unchanged"),
        pytest.param(1, 52, 6, False, 1, id="unchanged"),
        pytest.param(2, 1, 6, False, 2, id="unchanged, on a connection with numbers of its own"),
    ],
)
def test_the_time_before_a_snapshot_that_skips_updates_is_never_proved(connection, sequence, bid, is_missing, runs):
    def change(seconds, bids, **fields):
        time_ns = START_NS + seconds * S
        return BookChange("A/B.BYBIT", bids, b'[["9","1"]]', time_ns, time_ns, **{"connection": 1} | fields)

    kept = Kept("T", (0, 0), is_fetched=False, count=lambda _: None)
    kept.engine.on_connected(START_NS)
    kept.engine.on_change(change(0, b'[["5","1"]]', is_snapshot=True, sequence=50))
    kept.engine.on_change(change(1, b'[["6","1"]]', sequence=51, previous=50))
    bids = b'[["%d","1"],["5","1"]]' % bid
    kept.engine.on_change(change(3, bids, is_snapshot=True, sequence=sequence, connection=connection))
    kept.engine.on_change(change(4, b'[["8","1"]]', sequence=sequence + 1, previous=sequence, connection=connection))
    rows = table_of(kept.stored)
    whole = Range(START_NS, START_NS + 4 * S)
    skipped = Range(START_NS + S, START_NS + 3 * S)
    assert missing_of(pager(rows), whole) == [skipped] * is_missing
    evidence = Evidence(find_consecutive_runs(rows, "number"), (), pager(rows))
    proved = grade_time(BOOK, "A/B.BYBIT", evidence, [whole], within=whole).proved
    assert (len(evidence.runs), bool(proved.inside(skipped))) == (runs, runs == 1)


@pytest.mark.parametrize(("ticker", "sequences"), [("A/B.BYBIT", (50, 55, 55)), ("A/B.HYPERLIQUID", (None,) * 3)])
def test_the_time_between_two_different_snapshots_is_missing_unless_the_exchange_sends_no_deltas(ticker, sequences):
    kept = Kept(ticker, (0, 0), is_fetched=False, count=lambda _: None)
    kept.engine.on_connected(START_NS)
    for seconds, bid, sequence in zip((0, 2, 4), (5, 6, 6), sequences, strict=True):
        times = [START_NS + seconds * S] * 2
        bids = b'[["%d","1"]]' % bid
        kept.engine.on_change(BookChange(ticker, bids, b'[["9","1"]]', *times, is_snapshot=True, sequence=sequence))
    missing = missing_of(pager(table_of(kept.stored)), Range(START_NS, START_NS + 4 * S))
    assert missing == [Range(START_NS, START_NS + 2 * S)] * (sequences[0] is not None)


def test_the_instant_at_which_an_overlapping_run_begins_and_its_quiet_end_are_not_proved():
    def run(seconds, quiet_s):
        kept = Kept("T", (0, 0), is_fetched=False, count=lambda _: None)
        for second in seconds:
            change = delta(second + 1, second, price=second + 1, seconds=second)
            change.is_snapshot = second == seconds[0]
            kept.engine.on_change(change)
        kept.journal.quiet(START_NS + quiet_s * S)
        return kept.stored

    rows = table_of(run(range(10), 0) + run(range(3, 7), 20))
    whole = Range(START_NS, START_NS + 20 * S)
    evidence = Evidence(find_consecutive_runs(rows, "number"), (), pager(rows))
    proved = grade_time(BOOK, "A/B.BYBIT", evidence, [whole], within=whole).proved
    assert list(proved) == [Range(START_NS + 1, START_NS + 3 * S), Range(START_NS + 3 * S + 1, START_NS + 6 * S)]


def replaced_twice(ticker, sequence, bids):
    """Return the rows of a book whose three connections send a snapshot each, dated with the book's last change."""
    kept = Kept(ticker, (0, 0), is_fetched=False, count=lambda _: None)
    kept.engine.on_connected(START_NS)
    for connection, bid in enumerate(bids, 1):
        received_ns = START_NS + (connection - 1) * 20 * S
        times = START_NS if bid == bids[0] else START_NS + 18 * S, received_ns
        fields = {"is_snapshot": True, "sequence": sequence, "connection": connection}
        kept.engine.on_change(BookChange(ticker, b'[["%d","1"]]' % bid, b'[["9","1"]]', *times, **fields))
        kept.journal.quiet(received_ns + 15 * S)
    return table_of(kept.stored)


@pytest.mark.parametrize(("ticker", "sequence"), [("A/B.BYBIT", 1), ("A/B.KRAKEN", None)])
def test_a_new_connection_continues_a_quiet_book_only_if_its_snapshot_is_the_same(ticker, sequence):
    for bids, runs in {(5, 5, 5): 1, (5, 6, 6): 2}.items():
        rows = replaced_twice(ticker, sequence, bids)
        assert len(find_consecutive_runs(rows, "number")) == runs
        assert missing_of(pager(rows), Range(START_NS, START_NS + 55 * S)) == []


@pytest.mark.parametrize("page_rows", [1, 2, 3, 5, 100])
def test_a_run_whose_snapshot_is_dated_before_the_last_runs_end_is_read_whatever_the_pages(page_rows):
    kept = Kept("T", (0, 0), is_fetched=False, count=lambda _: None)
    for begin_s in (0, 40, 80):
        kept.engine.on_connected(START_NS + begin_s * S)
        times = START_NS, START_NS + begin_s * S
        kept.engine.on_change(BookChange("T", b'[["5","1"]]', b'[["9","1"]]', *times, is_snapshot=True, sequence=7))
        for seconds in range(5, 30, 5):
            kept.journal.quiet(START_NS + (begin_s + seconds) * S)
        kept.engine.on_disconnected("lost", START_NS + (begin_s + 35) * S)
    read = pager(table_of(kept.stored), page_rows)
    for start_s, end_s in ((0, 105), (10, 50), (30, 90), (60, 100)):
        assert missing_of(read, Range(START_NS + start_s * S, START_NS + end_s * S)) == []


def test_a_new_snapshot_that_lacks_updates_does_not_replace_a_right_book():
    def change(bids, **fields):
        return BookChange("BTC/USDT.BINANCE", bids, b'[["9","1"]]', START_NS, START_NS, **fields)

    journal = BookJournal("BTC/USDT.BINANCE", store=lambda _: None)
    engine = BookEngine(journal, (0, 0), is_fetched=True)
    engine.on_connected(START_NS)
    engine.on_change(change(b'[["6","1"]]', sequence=11, previous=10))
    engine.on_fetched(change(b'[["5","1"]]', is_snapshot=True, sequence=10))
    engine.on_fetched(change(b'[["5","1"]]', is_snapshot=True, sequence=10))
    assert (journal.sequence, journal.levels.best()[0]) == (11, 6)


@pytest.mark.parametrize("has_delta", [False, True])
def test_a_snapshot_that_was_requested_before_a_reconnect_counts_only_if_the_stream_follows_it(has_delta):
    kept = Kept("T", (0, 0), is_fetched=True, count=lambda _: None)
    engine = kept.engine
    engine.on_connected(START_NS)
    assert engine.on_timer(START_NS) is BookAction.FETCH
    engine.on_disconnected("lost", START_NS)
    engine.on_fetched(BookChange("T", b"[[99,1]]", b"", 0, START_NS + S, True, 50))
    engine.on_connected(START_NS + 30 * S)
    if has_delta:
        engine.on_change(delta(51, 50, seconds=30))
    else:
        engine.on_timer(START_NS + 30 * S)
        assert kept.journal.levels is None
        assert engine.on_timer(START_NS + 31 * S) is BookAction.FETCH
        engine.on_fetched(BookChange("T", b"[[99,2]]", b"", 0, START_NS + 31 * S, True, 51))
        engine.on_timer(START_NS + 32 * S)
    assert kept.journal.sequence == 51


def test_a_still_book_whose_snapshot_has_the_time_of_its_last_change_takes_its_first_delta():
    journal = BookJournal("T", store=lambda _: None)
    engine = BookEngine(journal, (0, 0), is_fetched=True, is_unchecked=True)
    engine.on_connected(START_NS)
    # The first answer may be from before the subscription, and no delta would show that.
    for seconds in (0, 2):
        assert journal.levels is None
        assert engine.on_timer(START_NS + seconds * S) is BookAction.FETCH
        engine.on_fetched(BookChange("T", b"[[99,1]]", b"", 0, START_NS + seconds * S, True, 10))
        engine.on_timer(START_NS + (seconds + 1) * S)
    engine.on_change(delta(51, 50, seconds=30))
    assert journal.sequence == 51
    engine.on_change(delta(60, 59, seconds=31))
    assert journal.levels is None


def test_a_still_book_does_not_wait_for_a_clock_that_was_set_back_after_its_snapshot():
    journal = BookJournal("T", store=lambda _: None)
    engine = BookEngine(journal, (0, 0), is_fetched=True)
    engine.on_connected(START_NS)
    assert engine.on_timer(START_NS) is BookAction.FETCH
    engine.on_fetched(BookChange("T", b"[[99,1]]", b"", 0, START_NS, True, 10))
    assert journal.levels is None
    engine.on_timer(START_NS - 480 * S)
    assert journal.sequence == 10


def test_a_hole_before_the_first_delta_ends_a_quiet_book_at_once():
    kept = started(is_fetched=True)
    kept.engine.on_connection_assigned(ConnectionFreshness(0, connection=2))
    kept.engine.on_timer(START_NS + S)
    change = delta(52, 51, seconds=1.2)
    change.connection = 2
    kept.engine.on_change(change)
    assert kept.journal.reason == "updates are missing between sequence 50 and 52"


@pytest.mark.parametrize("lead", [1, 2, 5])
def test_a_fetched_book_goes_over_to_a_new_connection_that_is_ahead_of_the_old_one(lead):
    kept = started(is_fetched=True)

    def deliver(connection, sequence, *, step):
        change = delta(sequence, sequence - 1, price=sequence, seconds=(sequence - 50) / 10)
        change.received_ns = START_NS + step * S // 10
        change.connection = connection
        kept.engine.on_change(change)

    deliver(1, 51, step=1)
    for step in range(2, 12):
        deliver(2, 50 + step + lead, step=step)
        deliver(1, 50 + step, step=step)
    # The old connection has been closed.
    deliver(2, 62 + lead, step=12)
    rows = [row for row in map(BookUpdate.FromString, kept.stored) if row.kind == BookUpdate.DELTA]
    assert [row.sequence for row in rows] == list(range(51, 63 + lead))
    assert [row.received_at for row in rows] == sorted(row.received_at for row in rows)
    assert kept.reasons == []


@pytest.mark.parametrize("lag", [1, 5, 15])
@pytest.mark.parametrize("has_hole", [False, True])
def test_a_book_does_not_go_back_when_its_new_connection_is_later_than_the_old_one(lag, has_hole):
    kept = Kept("T", (0, 0), is_fetched=False, count=lambda _: None)
    kept.engine.on_connected(START_NS)

    def deliver(connection, sequence, *, step, is_snapshot=False):
        change = delta(sequence, sequence - 1, price=sequence, seconds=sequence / 10)
        if is_snapshot:
            change.bids = b"[%s]" % b",".join(b"[%d,1]" % price for price in range(1, sequence + 1))
            change.asks = b"[[1000,1]]"
            change.is_snapshot = True
        change.received_ns = START_NS + step * S // 10
        change.connection = connection
        kept.engine.on_change(change)

    for step in range(1, 70):
        if step <= 50:
            deliver(1, step, step=step, is_snapshot=step == 1)
        if step >= 30 and not (has_hole and step == 33):
            deliver(2, step - lag, step=step, is_snapshot=step == 30)
    rows = [row for row in map(BookUpdate.FromString, kept.stored) if row.kind != BookUpdate.INVALID]
    assert [row.sequence for row in rows] == sorted(row.sequence for row in rows)
    assert [row.sequence for row in rows if row.kind == BookUpdate.DELTA] == list(
        range(2, 51 if has_hole else 70 - lag)
    )
    if has_hole:
        assert "updates are missing" in kept.journal.reason
    else:
        assert (kept.reasons, kept.journal.levels.best()[0]) == ([], 69 - lag)


@pytest.mark.parametrize("has_sequence", [True, False])
@pytest.mark.parametrize("start", range(3, 9))
@pytest.mark.parametrize("lag", [1, 2, 4])
def test_updates_of_one_timestamp_are_stored_once_when_a_later_connection_takes_over(has_sequence, start, lag):
    kept = Kept("T", (0, 0), is_fetched=False, count=lambda _: None)
    kept.engine.on_connected(START_NS)

    def deliver(connection, step, *, is_snapshot=False):
        """Three steps share each timestamp."""
        change = delta(step, step - 1, price=step, seconds=step // 3 / 10)
        if is_snapshot:
            change.bids = b"[%s]" % b",".join(b"[%d,1]" % price for price in range(1, step + 1))
            change.asks = b"[[1000,1]]"
            change.is_snapshot = True
        if not has_sequence:
            change.sequence = change.previous = None
        change.connection = connection
        kept.engine.on_change(change)

    # Without sequences, nothing shows that a snapshot with the book's own timestamp is behind it.
    last = start + lag + 3 * (not has_sequence)
    for step in range(1, last + 1):
        deliver(1, step, is_snapshot=step == 1)
    for step in range(start, 30):
        deliver(2, step, is_snapshot=step == start)
    rows = list(map(BookUpdate.FromString, kept.stored))
    prices = [row.bid_prices[0] for row in rows if row.kind == BookUpdate.DELTA and row.bid_prices]
    assert (prices == sorted(set(prices)), kept.journal.levels.best()[0], kept.reasons) == (True, 29, [])
    if has_sequence:
        assert (prices, kept.journal.runs) == (list(range(2, 30)), 1)
