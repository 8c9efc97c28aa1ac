"""What ``store`` guarantees for every source of rows, under each policy that the source can have."""

from contextlib import closing
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.errors import RetryableError
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.ranges import Range, subtract
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.commits.file_changes import FileChange
from relay.tables.port import FeedRange
from relay.tables.reader import open_tables
from relay.tables.rows.spans import spans_table
from relay.tables.settings import folder_table_settings
from relay.tables.store.batches import CopyBatch, FeedBatch, FetchBatch, FileBatch
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.commit import commit_bulk, commit_spans_around
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from tests.support.stored.feed_rows import feed_rows, feed_spans

TICKER = "BTC/USDT.BINANCE"
START_NS = 20_000 * DAY_NS
WHOLE = Range(START_NS, START_NS + 10 * MINUTE_NS)
ALL = range(10)
AROUND_A_HOLE = [0, 1, 2, 7, 8, 9]


def trades(minutes, *, amount=1, first=100):
    """Return a trade in each of some minutes, with consecutive numbers for consecutive minutes."""
    rows = pa.concat_tables(feed_rows("tick", [TICKER], [START_NS + n * MINUTE_NS], first + n) for n in minutes)
    values = [row | {"amount": Decimal(amount), "exchange_trade_id": None} for row in rows.to_pylist()]
    return pa.Table.from_pylist(values, rows.schema)


class Lake:
    """Each source's method stores rows as its job does, and returns the function that commits them."""

    def __init__(self, folder):
        folder.mkdir(exist_ok=True)
        self.folder = folder
        self.settings = folder_table_settings(folder)
        self.writer = open_writable_tables(self.settings)
        self.bulk = BulkWriter(self.settings)

    def feed(self, rows, policy=Policy.APPEND):
        return self._streamed(store(FeedBatch(self.writer.version("ticks"), rows, WHOLE.end_ns), policy))

    def fetch(self, rows, policy):
        span = {"start": WHOLE.start_ns, "end": WHOLE.end_ns}
        record = PastRows(ticker=TICKER, kind="tick", job_id="job", fetched_at=WHOLE.end_ns, spans=[span])
        return self._streamed(store(FetchBatch(self.writer.version("ticks"), rows, [record]), policy))

    def file(self, rows, policy):
        view = self.bulk.view("ticks", TICKER)
        return self._in_bulk(view, store(FileBatch(view, rows, TICK, WHOLE), policy))

    def backup(self, rows, policy):
        other = Lake(self.folder.with_name("backup"))
        other.feed(rows)()
        view = self.bulk.view("ticks", TICKER)
        proved = self.proved()
        with closing(open_tables(other.settings)) as source:
            [offered] = source.inventory("*", kind="tick")
            batch = CopyBatch(view, source, offered, "backup", WHOLE, proved, subtract(WHOLE, proved), lambda *_: None)
            return self._in_bulk(view, store(batch, policy))

    def _streamed(self, pending):
        def commit():
            with commit_spans_around(spans_table(pending.spans), self.writer.merge_spans):
                self.writer.commit_series("ticks", [pending])

        return commit

    def _in_bulk(self, view, pending):
        def commit():
            with closing(open_tables(self.settings)) as reader:
                return commit_bulk(self.bulk, reader, view, pending, read=[WHOLE], now_ns=1, file_ranges=[WHOLE])

        return commit

    def amounts(self):
        return self.bulk.view("ticks", TICKER).read(WHOLE).sort_by("time_ns")["amount"].to_pylist()

    def proved(self):
        with closing(open_tables(self.settings)) as reader:
            return reader.proved_of([FeedRange(TICKER, "tick", WHOLE)])[0]


KEEPING = [
    (Lake.feed, Policy.APPEND),
    (Lake.fetch, Policy.APPEND),
    (Lake.fetch, Policy.FILL),
    (Lake.file, Policy.APPEND),
    (Lake.backup, Policy.FILL),
]
every_route = pytest.mark.parametrize(("source", "policy"), [*KEEPING, (Lake.file, Policy.REPLACE)])


@pytest.fixture
def lake(tmp_path):
    lake = Lake(tmp_path / "tables")
    lake.feed(trades(AROUND_A_HOLE))()
    return lake


@every_route
def test_missing_rows_are_added_once_and_their_time_becomes_complete(tmp_path, source, policy):
    # Only the trades of an exchange without consecutive ids are fetched as a fill. Its feed gives them local numbers.
    first = START_NS // 1_000 if policy is Policy.FILL else 100
    lake = Lake(tmp_path / "tables")
    lake.feed(trades(AROUND_A_HOLE, first=first))()
    for _ in range(2):
        source(lake, trades(ALL, first=first), policy)()
        assert lake.amounts() == [1] * 10
        assert subtract(Range(START_NS + MINUTE_NS, START_NS + 8 * MINUTE_NS), lake.proved()) == []


@every_route
def test_a_failed_commit_of_the_rows_leaves_their_time_missing(lake, source, policy, monkeypatch):
    def failing(change, table, *arguments, **options):
        if table.name()[-1] == "ticks":
            raise RetryableError("killed")
        return original(change, table, *arguments, **options)

    before = lake.amounts(), lake.proved()
    commit = source(lake, trades(ALL), policy)
    original = FileChange.commit
    monkeypatch.setattr(FileChange, "commit", failing)
    with pytest.raises(RetryableError, match="killed"):
        commit()
    assert (lake.amounts(), lake.proved()) == before


@pytest.mark.parametrize(("source", "policy"), KEEPING)
def test_appending_and_filling_keep_a_stored_row_that_differs(lake, source, policy):
    source(lake, pa.concat_tables([trades(range(8)), trades([8, 9], amount=2)]), policy)()
    assert lake.amounts() == [1] * 10


def test_replacing_overwrites_only_the_rows_that_differ(lake):
    lake.file(trades([7, 8], amount=2), Policy.REPLACE)()
    assert lake.amounts() == [1, 1, 1, 2, 2, 1]


@pytest.mark.parametrize(
    ("source", "policy"), [(Lake.file, Policy.APPEND), (Lake.file, Policy.REPLACE), (Lake.backup, Policy.FILL)]
)
def test_a_bulk_commit_after_another_writer_stores_nothing_and_deletes_its_files(lake, source, policy):
    def files():
        return set(lake.folder.rglob("*.parquet"))

    earlier = files()
    commit = source(lake, trades(ALL), policy)
    written = files() - earlier
    lake.feed(trades([3]))()
    before = lake.amounts(), lake.proved()
    assert commit() is False
    assert (lake.amounts(), lake.proved()) == before
    assert written
    assert not written & files()


@pytest.mark.parametrize("source", [Lake.feed, Lake.fetch])
def test_a_streaming_commit_after_an_import_adds_only_the_rest(lake, source):
    commit = source(lake, trades(ALL), Policy.APPEND)
    lake.file(trades([3, 4]), Policy.APPEND)()
    commit()
    assert lake.amounts() == [1] * 10


def test_a_feeds_spans_are_committed_before_its_rows():
    order = []
    with commit_spans_around(feed_spans("tick", [TICKER], 1, START_NS), lambda _: order.append("spans")):
        order.append("rows")
    assert order == ["spans", "rows"]


@pytest.mark.parametrize("source", [Lake.feed, Lake.fetch, Lake.backup])
def test_only_a_file_may_replace_stored_rows(lake, source):
    with pytest.raises(ValueError, match="expected a policy"):
        source(lake, trades(ALL), Policy.REPLACE)
