"""Live, recorded and invented prices never share a data folder."""

from __future__ import annotations

from itertools import permutations

import pytest

from relay.errors import SettingsError
from relay.supervisor.folder.data_source import record_price_source
from relay.supervisor.settings import UpSettings
from relay.tables.writer import open_writable_tables
from tests.support.stored.lake import TICKS, bars

SOURCES = {
    "live": {"live": True},
    "simulated": {},
    "btc": {"replay_ticker": "BTC/USDT.BINANCE"},
    "xrp": {"replay_ticker": "XRP/ETH.BINANCE"},
}


@pytest.mark.parametrize(("first", "second"), list(permutations(SOURCES, 2)))
def test_a_folder_with_bars_of_btc_keeps_its_source_except_for_a_recording_of_another_ticker(tmp_path, first, second):
    before, after = (UpSettings(data_folder=tmp_path, **SOURCES[name]) for name in (first, second))
    record_price_source(before)
    (tmp_path / "lake").mkdir()
    open_writable_tables(before.tables()).merge_bars(bars(range(3)), reached=TICKS, batch_id=0)
    if (first, second) == ("simulated", "xrp"):
        record_price_source(after)
        before, after = after, before
    with pytest.raises(SettingsError, match="pass --data"):
        record_price_source(after)
    record_price_source(before)


def test_a_simulated_folder_without_tables_takes_a_recording(tmp_path):
    (tmp_path / "lake").mkdir()
    for source in ("simulated", "btc"):
        record_price_source(UpSettings(data_folder=tmp_path, **SOURCES[source]))
    assert (tmp_path / "source").read_text() == "recorded BTC/USDT.BINANCE\n"


def test_the_advice_names_another_folder_than_the_refused_one(tmp_path):
    (folder := tmp_path / ".data-recorded").mkdir()
    record_price_source(UpSettings(data_folder=folder, **SOURCES["btc"]))
    with pytest.raises(SettingsError, match=r"--data \.data-recorded-2,"):
        record_price_source(UpSettings(data_folder=folder, **SOURCES["xrp"]))
