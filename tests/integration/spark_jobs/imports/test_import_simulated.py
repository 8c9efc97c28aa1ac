"""Imports into the folder of a simulated platform: real and invented rows of one ticker never mix."""

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.model.evidence import Span, SpanSource
from relay.supervisor.folder.data_source import record_price_source
from relay.supervisor.settings import UpSettings
from relay.tables.reader import open_tables
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from tests.integration.spark_jobs.imports.test_import import BTC, EVERYTHING, Lake, bar_file, span, trade_file
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import TICKS, add_ticks, bars, contents, ticks

ETH = "ETH/USDT.BINANCE"


class Folder(Lake):
    def __init__(self, folder, source="simulated"):
        (folder / "lake").mkdir()
        self.folder, self.up = folder, UpSettings(data_folder=folder)
        self.settings = self.up.tables()
        self.writer, self.reader = copied_tables(self.settings), open_tables(self.settings)
        if source:
            (folder / "source").write_text(source)


def test_the_first_import_removes_the_tickers_simulated_rows_and_no_others(tmp_path):
    lake = Folder(tmp_path)
    lake.writer.merge_bars(pa.concat_tables([bars(range(9)), bars(range(9), ticker=ETH)]), reached=TICKS, batch_id=1)
    add_ticks(lake.writer, range(30))
    fed = [span_row(ticker, Span(1, 2, 0, 29), source=SpanSource.FEED, origin="feed") for ticker in (BTC, ETH)]
    lake.writer.merge_spans(spans_table(fed))
    report = lake.load(bar_file([0, 1, 3]))
    lake.writer.merge_spans(spans_table(fed))
    assert contents(lake.settings, "spans", key=("ticker",))["ticker"].to_pylist() == [ETH]
    assert (report["added"], report["simulated"]) == (3, {"bars": 9, "ticks": 30, "is_removed": True, "other_rows": 0})
    assert (lake.bars("close"), lake.ticks("price"), lake.covered()) == ([2] * 3, [], [span(0, 2), span(3, 4)])
    assert lake.reader.count_bars(ETH, 60, within=EVERYTHING) == 9
    assert lake.reader.imported_tickers() == {BTC}
    assert lake.load(bar_file([4, 5]))["simulated"]["bars"] == 0


def test_simulated_rows_that_were_on_their_way_are_not_stored(tmp_path):
    lake = Folder(tmp_path)
    written = store(FeedBatch(lake.writer.version("ticks"), ticks(range(5))), Policy.APPEND)
    lake.load(bar_file([0, 1]))
    assert lake.writer.commit_series("ticks", [written], reached=TICKS, batch_id=1, known=None) == 0
    add_ticks(lake.writer, range(5))
    add_ticks(lake.writer, range(5), ticker=ETH)
    lake.fetch(range(9), fetched_at_ns=4 * 10**18)
    assert (lake.bars("close"), lake.ticks("price")) == ([2, 2], [])
    assert len(lake.reader.read_ticks(ETH, within=EVERYTHING)) == 5


def test_bars_rebuilt_from_imported_trades_are_stored(tmp_path):
    lake = Folder(tmp_path)
    lake.load(trade_file(range(150), step_ms=1_000))
    made = bars(range(9))
    made = made.set_column(made.schema.get_field_index("is_fetched"), "is_fetched", pa.repeat(False, 9))
    lake.writer.merge_bars(made, reached=TICKS, batch_id=1)
    assert len(lake.bars("close")) == 2
    assert (lake.reader.is_imported(BTC), lake.reader.is_imported(ETH)) == (True, False)


def test_a_refused_import_changes_nothing(tmp_path):
    lake = Folder(tmp_path)
    lake.fetch(range(9))
    with pytest.raises(SettingsError):
        lake.load(bar_file([0, 1]), bar_file([0, 1], price=3))
    assert (len(lake.bars("close")), lake.reader.imported_tickers()) == (9, set())


@pytest.mark.parametrize("source", ["live", f"recorded {BTC}"])
def test_real_rows_stay(tmp_path, source):
    lake = Folder(tmp_path, source)
    lake.fetch(range(5, 9))
    assert "simulated" not in lake.load(bar_file([0, 1]))
    assert (len(lake.bars("close")), lake.reader.imported_tickers()) == (6, set())


def test_rows_of_unknown_origin_stay_and_the_marks_go_when_the_folder_becomes_live(tmp_path):
    lake = Folder(tmp_path, "")
    lake.fetch(range(5, 9))
    record_price_source(lake.up)
    assert lake.load(bar_file([0, 1]))["simulated"] == {"bars": 4, "ticks": 0, "is_removed": False, "other_rows": 0}
    assert not lake.reader.is_imported(BTC)
    (tmp_path / "source").unlink()
    record_price_source(UpSettings(data_folder=tmp_path, live=True))
    lake.fetch(range(9, 10))
    assert (len(lake.bars("close")), lake.reader.imported_tickers()) == (7, set())


def test_imports_of_a_released_version_are_marked_at_the_start_and_cleaned_by_the_next_import(tmp_path):
    lake, said = Folder(tmp_path, ""), []
    lake.fetch(range(1, 2))
    assert lake.load(bar_file([0, 1, 2]))["differing"] == 1
    (tmp_path / "source").write_text("simulated")
    record_price_source(lake.up, said.append)
    record_price_source(lake.up, said.append)
    assert [BTC in line and "1 other rows" in line for line in said] == [True]
    assert (lake.reader.imported_tickers(), lake.bars("close")) == ({BTC}, [2, 1, 2])
    lake.load(bar_file([5, 6]))
    assert (lake.bars("close"), lake.covered()) == ([2] * 4, [span(0, 1), span(2, 3), span(5, 7)])
