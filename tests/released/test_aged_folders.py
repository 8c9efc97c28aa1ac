"""After an upgrade, the files of weeks of recording are read once for their summaries, not for every check."""

import threading
from collections import Counter
from contextlib import closing

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from relay.model.ranges import Range
from relay.tables.backup.relocation import relocate_tables
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.iceberg.data_files import write_files
from relay.tables.port import FeedRange
from relay.tables.read import summary_reads
from relay.tables.reader import open_tables
from relay.tables.upkeep.tidying import tidy_manifests
from tests.released.folders import unpack
from tests.support.stored.lake import lake_in

DAY_NS = 86_400 * 10**9
DAYS = 40
OLD = "OLD/USDT.BINANCE"
BETWEEN = ("v3-embedded", "v4", "v8", "v11")


def age(settings):
    """Add a trade at each noon of the weeks before, in the release's own columns and without summaries.

    Return the tickers, and the last of those noons.
    """
    with closing(open_catalog(settings)) as catalog:
        table = existing_table(catalog, "ticks")
        rows = table.scan().to_arrow()
        noon_ns = pc.min(rows["time_ns"]).as_py() // DAY_NS * DAY_NS - DAY_NS // 2
        times_ns = [noon_ns - day * DAY_NS for day in reversed(range(DAYS))]
        template = rows.slice(0, 1).to_pylist()[0] | {"ticker": OLD}
        older = [
            template | {"trade_number": number, "trade_id": str(number), "time_ns": time_ns, "time": time_ns // 1_000}
            for number, time_ns in enumerate(times_ns, 1)
        ]
        files = write_files(table.metadata, pa.Table.from_pylist(older, rows.schema), table.io)
        with table.transaction() as change, change.update_snapshot().fast_append() as append:
            for file in files:
                append.append_data_file(file)
    return [OLD, *pc.unique(rows["ticker"]).to_pylist()], noon_ns


@pytest.mark.parametrize("name", ["v1", *(pytest.param(one, marks=pytest.mark.release) for one in BETWEEN), "v16"])
def test_each_file_is_read_once_until_maintenance_has_stored_its_summary(name, tmp_path, monkeypatch):
    def counted(table, tasks, names):
        reads.update(task.file.file_path for task in tasks)
        return file_rows(table, tasks, names)

    def proved(day):
        within = Range(noon_ns - day * DAY_NS, noon_ns + 3 * DAY_NS)
        return tables.proved_of([FeedRange(ticker, "tick", within) for ticker in tickers])

    folder, _ = unpack(name, tmp_path)
    settings = lake_in(folder / "lake")
    relocate_tables(settings)
    tickers, noon_ns = age(settings)
    reads = Counter()
    file_rows = summary_reads.file_rows
    monkeypatch.setattr(summary_reads, "file_rows", counted)
    with closing(open_tables(settings)) as tables, closing(open_catalog(settings)) as catalog:
        answers = [proved(day) for day in (1, 1, 5, 20)]
        assert len(reads) >= DAYS
        assert set(reads.values()) == {1}
        [whole] = answers[-1][0]
        assert whole.start_ns == noon_ns - 20 * DAY_NS
        assert whole.end_ns >= noon_ns

        tidy_manifests(catalog, "ticks", closed_before_ns=0, stopping=threading.Event())
        reads.clear()
        summary_reads._SUMMARY_CACHE.clear()
        assert [proved(day) for day in (1, 1, 5, 20)] == answers
        assert not reads


def test_a_kept_summary_is_not_used_for_a_time_within_its_file(tmp_path):
    folder, _ = unpack("v4", tmp_path)
    settings = lake_in(folder / "lake")
    relocate_tables(settings)
    with closing(open_catalog(settings)) as catalog:
        table = existing_table(catalog, "ticks")
        times = table.scan().to_arrow()["time_ns"].sort()
        for since_ns in (0, times[len(times) // 2].as_py(), times[len(times) // 3].as_py(), 0):
            counted, _ = summary_reads.summary_of(
                table, summary_reads.SummaryQuery(None, lambda rows: rows, since_ns, 0)
            )
            assert pc.sum(counted["rows"]).as_py() == pc.sum(pc.greater_equal(times, since_ns)).as_py()
