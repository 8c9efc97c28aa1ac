"""The minute summaries are only a cache: whatever happens to the rows, the answer is the one that they give."""

import random
import threading
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from relay.model.evidence import COUNTED_NUMBERS
from relay.model.periods import DAY_NS as D
from relay.model.periods import HOUR_NS as H
from relay.model.periods import MINUTE_NS as M
from relay.model.periods import SECOND_NS as S
from relay.model.ranges import ALL_TIME, Range
from relay.observability import Counters
from relay.tables.assets import sampling
from relay.tables.assets.frames import market_rows
from relay.tables.assets.plan import AssetReads, plan_asset
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.writer import AssetWriter
from relay.tables.iceberg.files import plain_path
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.verify.marks import Finding
from relay.tables.verify.stored import VerdictWriter
from spark_jobs.assets.upkeep import AssetUpkeep
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.support.seeds import seeds
from tests.support.stored.asset_rows import T0, AssetTables, perpetual, quotes, steps, tickers, trades

DAYS = 6
FED = perpetual("BTC", "BINANCE")
IMPORTED = perpetual("BTC", "BYBIT")
UNDATED = "BTC/USDT.BINANCE"
HOLE = slice(9_000, 9_400)


class Folder(AssetTables):
    """Six days of three markets. One lacks some trades, one has imported trades, and one has undated quotes."""

    def __init__(self, folder):
        self.job = JobSettings(catalog_uri=f"sqlite:///{folder}/catalog.db", warehouse=f"file://{folder}/warehouse")
        super().__init__(self.job.tables(), folder)
        self.times = steps(0, DAYS * D, 20 * S) + 7 * 10**6
        self.prices = np.round(100 + np.random.default_rng(1).normal(0, 0.01, len(self.times)).cumsum(), 2)
        self.numbers = np.arange(len(self.times)) + 1
        kept = np.delete(self.numbers - 1, HOLE)
        self.store(
            *(tickers(one, self.times, self.prices, self.numbers) for one in (FED, IMPORTED)),
            quotes(FED, self.times, self.prices, COUNTED_NUMBERS.stop + self.numbers),
            quotes(UNDATED, self.times + 13 * 10**6, self.prices, delay_ns=0),
            trades(UNDATED, self.times - 20 * 10**6, self.prices),
            trades(FED, self.times[kept], self.prices[kept], numbers=self.numbers[kept]),
        )
        self.load_trades(slice(None), amount=1)

    def load_trades(self, part, amount, **flags):
        columns = {"timestamp": self.times[part] // 10**6, "id": self.numbers[part], "price": self.prices[part]}
        self.load(IMPORTED, f"trades-{amount}.csv", columns | {"amount": amount, "side": "buy"}, **flags)

    def summarize(self):
        """Return how many days of markets were computed."""
        counters = Counters()
        with closing(AssetUpkeep(self.job, counters, now_ns=T0 + 20 * D)) as upkeep:
            upkeep.poll(T0 + 21 * D, stopping=threading.Event())
            while upkeep.is_busy:
                upkeep.poll(T0 + 21 * D, stopping=threading.Event())
            assert upkeep.warnings == []
        return counters.snapshot()["maintenance.summarized_days"]

    def files(self):
        with closing(AssetWriter(self.settings)) as writer:
            return [Path(plain_path(file.path)) for file in writer.minute_files(ALL_TIME)]

    def compare(self, times):
        """Check the answer against that from the rows. Return how many of its times were read from rows."""
        read = []

        def read_rows_at(reads, market, grid, clock):
            read.extend(grid)
            return from_rows(reads, market, grid, clock)

        from_rows = sampling.read_rows_at
        with closing(open_tables(self.settings)) as tables, pytest.MonkeyPatch.context() as patch:
            plan = plan_asset(tables, AssetQuery("BTC"), Range(times.start, times.stop))
            patch.setattr(sampling, "read_rows_at", read_rows_at)
            found = market_rows(sampling.sample_asset(AssetReads(tables), plan, times))
            count = len(read)
            patch.setattr(sampling, "read_summaries", lambda *_: {})
            wanted = market_rows(sampling.sample_asset(AssetReads(tables), plan, times))
        for name in wanted.column_names:
            if name in ("volume", "quote_volume"):
                np.testing.assert_allclose(found[name].to_numpy(), wanted[name].to_numpy(), 1e-12)
            else:
                assert found[name].to_pylist() == wanted[name].to_pylist(), name
        return count

    def fill(self, _chance):
        self.store(trades(FED, self.times[HOLE], self.prices[HOLE], numbers=self.numbers[HOLE]))

    def replace(self, chance):
        first = chance.randrange(len(self.times) - 500)
        self.load_trades(slice(first, first + 500), amount=chance.randint(2, 999), replace=True)

    def delete(self, chance):
        start_ns = T0 + chance.randrange(DAYS * D)
        kind = chance.choice(["", "tick", "quote"])
        deletion = Deletion(chance.choice([FED, UNDATED]), kind, 0, start_ns, start_ns + 3 * H, T0 + 20 * D)
        with closing(TableDeleter(self.settings)) as deleter:
            deleter.order(str(start_ns), deletion)

    def find_missing(self, chance):
        start_ns = T0 + chance.randrange(DAYS * D)
        with closing(VerdictWriter(self.settings)) as writer:
            writer.store_findings([Finding(FED, "quote", lost=[Range(start_ns, start_ns + 2 * H)])])

    def compact(self, _chance):
        with closing(MaintenanceRunner(self.job, Counters())) as runner:
            assert runner.run(MaintenanceWork(is_rewriting_old_days=True), stopping=threading.Event())


HOURS = range(T0 + 2 * H, T0 + DAYS * D, H)


@pytest.fixture
def folder(tmp_path):
    folder = Folder(tmp_path)
    assert folder.summarize() >= 3 * DAYS
    return folder


def test_finished_days_are_read_from_their_summaries_which_are_made_once(folder):
    assert [folder.compare(range(T0 + 2 * H, T0 + DAYS * D, step)) for step in (M, 7 * M, H)] == [0, 0, 0]
    assert folder.compare(range(T0 + 2 * H, T0 + 3 * H, 30 * S)) == 3 * 121
    files = folder.files()
    assert (folder.summarize(), folder.files()) == (0, files)


@pytest.mark.parametrize("seed", seeds(1, new=10))
def test_the_answer_equals_that_from_the_rows_after_any_change(folder, seed):
    chance = random.Random(seed)
    changes = [folder.fill, folder.replace, folder.delete, folder.find_missing, folder.compact]
    for change in chance.sample(changes, len(changes)):
        change(chance)
        step_ns = chance.choice([M, 5 * M, 13 * M, H, 2 * D])
        folder.compare(range(T0 // step_ns * step_ns, T0 + (DAYS + 1) * D, step_ns))
        assert folder.compare(HOURS) or change == folder.compact
        folder.summarize()
        assert folder.compare(HOURS) == 0


def test_a_damaged_summary_is_not_read_and_is_made_again(folder):
    first, second = folder.files()
    first.unlink()
    data = second.read_bytes()
    second.write_bytes(data[:100] + bytes(200) + data[300:])
    assert folder.compare(HOURS) == 3 * (len(HOURS) + 1)
    folder.summarize()
    assert folder.compare(HOURS) == 0


def test_the_summaries_of_deleted_markets_are_removed(folder):
    with closing(TableDeleter(folder.settings)) as deleter:
        for index, ticker in enumerate((FED, IMPORTED, UNDATED)):
            deleter.order(str(index), Deletion(ticker, "", 0, 0, T0 + 20 * D, 2**62))
    folder.summarize()
    assert folder.files() == []


def test_a_pass_that_fails_is_a_warning_until_it_has_succeeded(tmp_path):
    folder = Folder(tmp_path)
    files = list((tmp_path / "warehouse").rglob("quotes/data/**/*.parquet"))
    for file in files:
        file.rename(file.with_suffix(".away"))

    def warnings_at(now_ns):
        upkeep.poll(now_ns, stopping=threading.Event())
        while upkeep.is_busy:
            upkeep.poll(now_ns, stopping=threading.Event())
        return upkeep.warnings

    with closing(AssetUpkeep(folder.job, Counters(), now_ns=T0 + 20 * D)) as upkeep:
        assert any(text.startswith("long comparisons read all rows") for text in warnings_at(T0 + 21 * D))
        for file in files:
            file.with_suffix(".away").rename(file)
        assert warnings_at(T0 + 21 * D + 2 * H) == []
    assert folder.compare(HOURS) == 0
