"""Deleting by command and by retention: rows and their evidence go together, and stay gone."""

import threading
import time
from contextlib import closing
from datetime import UTC, datetime
from itertools import count

import pytest
import tomlkit
from click.testing import CliRunner

from relay.errors import AccessError, PeerError, SettingsError
from relay.manager.engine.model import Job, JobKind
from relay.manager.fetches.lookups import gather_evidence
from relay.manager.recordings.engine.required_ranges import RecordedSeries
from relay.manager.recordings.recorder import RecorderReads
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.observability import Counters
from relay.tables.port import FeedRange
from relay.tables.rows.deleted import Deletion
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.upkeep.rewrites import TableRewriter
from relay_client.cli.data import command as data
from spark_jobs.imports.cli import command as importing
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.deletion.cleanup import clean_up_deletions
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.integration.spark_jobs.imports.test_import import (
    BTC,
    EVERYTHING,
    Lake,
    bar_file,
    span,
    trade_file,
    without_ids,
)
from tests.support.keys import Keys
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, TICKS, add_ticks, ticks

ETH = "ETH/USDT.BINANCE"


class Server(Lake):
    def __init__(self, folder, **more):
        super().__init__(folder)
        self.job = {"catalog_uri": self.settings.catalog_uri, "warehouse": self.settings.warehouse}
        self.job |= {"checkpoint_folder": str(folder / "checkpoints"), **more}
        (folder / "job.toml").write_text(tomlkit.dumps({"job": self.job}))

    def run(self, command, *arguments, answer=""):
        given = [*arguments, "--config", str(self.folder / "job.toml")]
        return CliRunner().invoke(command, given, input=answer, catch_exceptions=False).output

    def delete(self, *arguments, answer=""):
        return self.run(data, "delete", BTC.lower(), *arguments, answer=answer)

    def proved(self):
        return [part for one in self.reader.inventory(BTC, kind="tick") for part in one.covered]


@pytest.fixture
def lake(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Server(tmp_path)


def traded(first, last):
    """The time of the trades that `add_ticks` makes of these numbers."""
    return Range(FIRST_DAY_NS + first * 10**6, FIRST_DAY_NS + last * 10**6 + 1)


def between(within):
    return "--start", format_ns(within.start_ns), "--end", format_ns(within.end_ns)


def test_it_shows_and_asks_first_and_takes_only_what_was_named(lake):
    lake.load(bar_file(range(10)))
    lake.fetch(range(10), ticker=ETH)
    add_ticks(lake.writer, range(30))
    assert "ohlc:1m: 10 rows" in lake.delete("--dry-run")
    for answer in ("n\n", ""):
        with pytest.raises(SettingsError, match="--yes"):
            lake.delete(answer=answer)
    for wrong, error in ((("--kind", "orders"), "ohlc or"), (("--period", "5m"), "nothing that matches")):
        with pytest.raises((SettingsError, PeerError), match=error):
            lake.delete(*wrong, "--yes")
    assert (len(lake.bars("close")), lake.covered()) == (10, [span(0, 10)])

    inner = Range(span(2, 5).start_ns - 1, span(2, 5).end_ns - 1)
    assert "deleted 3 rows" in lake.delete("--period", "1m", *between(inner), answer="y\n")
    assert (len(lake.bars("close")), lake.covered(), len(lake.ticks("price"))) == (7, [span(0, 2), span(5, 10)], 30)
    lake.delete("--yes")
    assert (lake.reader.inventory(BTC), lake.covered(), lake.reader.imported_markets()) == ([], [], set())
    assert lake.reader.count_bars(ETH, 60, within=EVERYTHING) == 10
    assert next((lake.folder / "audit").iterdir()).read_text().count("data_deleted") == 2


@pytest.mark.parametrize(
    "content", [trade_file(range(600), step_ms=1000), without_ids(range(600))], ids=["ids", "none"]
)
def test_deleted_trades_are_missing_and_not_quiet(content, lake):
    lake.load(content, complete=True)
    lake.delete("--kind", "tick", *between(span(3, 4)), "--yes")
    assert len(lake.ticks("price")) == 540
    before, after = lake.proved()
    assert before.start_ns == span(0, 1).start_ns < before.end_ns <= span(3, 4).start_ns
    assert span(3, 4).end_ns <= after.start_ns < after.end_ns


def test_neither_the_log_nor_the_managers_own_jobs_bring_rows_back_but_a_client_can(lake):
    lake.fetch(range(5))
    add_ticks(lake.writer, range(30))
    written = store(FeedBatch(lake.writer.version("ticks"), ticks(range(30, 40))), Policy.APPEND)
    lake.delete("--end", format_ns(FIRST_DAY_NS + DAY_NS), "--yes")
    assert lake.writer.commit_series("ticks", [written], reached=TICKS, batch_id=1, known=None) == 0
    add_ticks(lake.writer, range(40))
    add_ticks(lake.writer, range(50, 53), day=1)
    lake.fetch(range(5), fetched_at_ns=time.time_ns() - 60 * 10**9)
    assert (lake.ticks("trade_number"), lake.bars("close")) == ([50, 51, 52], [])

    day = Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS)
    recorded = RecordedSeries(BTC, "ohlc", 60), RecordedSeries(BTC, "tick"), RecordedSeries(ETH, "ohlc", 60)
    wanted = dict.fromkeys(recorded, Range(day.start_ns, day.end_ns + DAY_NS))
    assert list(map(list, RecorderReads(None, lambda: lake.reader).stored(wanted))) == [
        [span(0, 5)],
        [*lake.proved(), traded(0, 29)],
        [],
    ]
    jobs = [
        Job(str(n), JobKind.HISTORICAL, BTC, "BINANCE", 1, period_seconds=60, fetch=day, refetch_round=n)
        for n in (0, 1)
    ]
    assert [one.covered for one in gather_evidence(lake.reader, jobs)] == [(), (span(0, 5),)]
    lake.fetch(range(2), fetched_at_ns=time.time_ns())
    lake.load(bar_file([7, 8]))
    assert len(lake.bars("close")) == 4


def test_after_a_kill_at_any_commit_no_coverage_is_without_its_rows_and_maintenance_finishes(tmp_path, monkeypatch):
    commit = TableRewriter._commit
    for step in count():
        (folder := tmp_path / str(step)).mkdir()
        lake, commits = Lake(folder), count()
        lake.load(bar_file(range(10)))
        deletion = Deletion(BTC, "", 0, 0, span(0, 6).end_ns, time.time_ns())

        def killed(*arguments, step=step, commits=commits, **named):
            if named.get("old") and next(commits) == step:
                raise KeyboardInterrupt
            return commit(*arguments, **named)

        with closing(TableDeleter(lake.settings)) as tables:
            with monkeypatch.context() as patch:
                patch.setattr(TableRewriter, "_commit", killed)
                try:
                    tables.delete("one", deletion)
                    break
                except KeyboardInterrupt:
                    assert (lake.covered(), len(lake.bars("close"))) in (([span(0, 10)], 10), ([span(6, 10)], 10))
            clean_up_deletions(tables, list, now_ns=time.time_ns() + DAY_NS)
            assert (lake.covered(), len(lake.bars("close")), tables.records()["one"].is_done) == (
                [span(6, 10)],
                4,
                True,
            )
    assert step == 2


def test_a_wrong_import_is_undone_and_other_rows_stay_covered(lake):
    lake.load(bar_file([2, 3]))
    (lake.folder / "wrong.csv").write_text(bar_file([0, 1, 3, 5], price=9))
    (lake.folder / "trades.csv").write_text(without_ids(range(4)))
    for name in ("wrong.csv", "trades.csv"):
        lake.run(importing, str(lake.folder / name), "--ticker", BTC, "--replace", "--complete")
    assert (lake.covered(), lake.reader.imported_markets()) == ([span(0, 6)], {BTC})
    assert "cannot be restored" in lake.run(importing, "--undo", "elsewhere/wrong.csv", "--yes")
    assert (lake.bars("close"), lake.covered(), len(lake.proved())) == ([2], [span(2, 3)], 1)

    lake.run(importing, str(lake.folder / "trades.csv"), "--ticker", ETH)
    with pytest.raises(SettingsError, match="--ticker"):
        lake.run(importing, "--undo", "trades.csv", "--yes")
    assert "cannot be restored" not in lake.run(importing, "--undo", "trades.csv", "--ticker", BTC, "--yes")
    assert (lake.ticks("price"), lake.proved(), lake.reader.deleted_of([FeedRange(BTC, "tick", EVERYTHING)])) == (
        [],
        [],
        [[]],
    )
    with pytest.raises(PeerError, match="typo"):
        lake.run(importing, "--undo", "typo.csv", "--yes")


def test_with_keys_only_an_administrator_deletes_and_it_is_audited(tmp_path, monkeypatch):
    keys = Keys(tmp_path / "keys")
    keys.add("alice")
    lake = Server(tmp_path, keys_folder=str(keys.path))
    lake.load(bar_file(range(3)))
    monkeypatch.setenv("RELAY_CLIENT_KEY", str(keys.file("alice")))
    with pytest.raises(AccessError, match="admin"):
        lake.delete("--yes")
    keys.add("root")
    monkeypatch.setenv("RELAY_CLIENT_KEY", str(keys.file("root")))
    lake.delete("--yes")
    *_, last = keys.folder.audit.entries()
    assert (last["action"], "root" in last["who"], "3 rows" in last["detail"]) == ("data_deleted", True, True)


def test_retention_takes_whole_days_of_one_kind_and_is_off_by_default(lake):
    for day in range(4):
        add_ticks(lake.writer, range(10 * day, 10 * day + 10), day=day)
    lake.load(bar_file([0, 1, 4 * 1440]))
    now = datetime.fromtimestamp((FIRST_DAY_NS + 4 * DAY_NS) // 10**9 + 3600, UTC)

    def maintain(**keep_days):
        with closing(
            MaintenanceRunner(JobSettings(**lake.job, keep_days=keep_days), Counters(), now=lambda: now)
        ) as runner:
            assert runner.run(MaintenanceWork(False, False), stopping=threading.Event())
        [expired] = lake.reader.deleted_of([FeedRange(BTC, "tick", EVERYTHING)])
        return len(lake.ticks("price")), len(lake.bars("close")), expired

    assert maintain() == (40, 3, [])
    assert maintain(tick=1) == (20, 3, [Range(0, FIRST_DAY_NS + 2 * DAY_NS)])
    files = lake.files()
    assert (maintain(tick=1)[0], lake.files()) == (20, files)
    assert (maintain(ohlc=3), lake.covered()) == ((20, 1, []), [span(4 * 1440, 4 * 1440 + 1)])
    with pytest.raises(ValueError, match="'orders'"):
        JobSettings(keep_days={"orders": 3})
