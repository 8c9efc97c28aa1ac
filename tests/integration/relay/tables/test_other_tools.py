"""The manual's ways to open the tables with other tools read each row once, also beside uncommitted files."""

import re
from pathlib import Path

from benchmarks.trades import START_NS, invented
from relay.tables import TableSettings
from relay.tables.bulk import BulkWriter
from relay.tables.schema import TICKS_TABLE

PAGE = Path(__file__).resolve().parents[4] / "docs/tables.md"


def test_pyiceberg_polars_and_duckdb_count_the_same_trades(tmp_path, monkeypatch, capsys):
    lake = tmp_path / ".data/lake"
    lake.mkdir(parents=True)
    writer = BulkWriter(TableSettings(f"sqlite:///{lake}/catalog.db", f"file://{lake}/warehouse"))
    for ticker, count in (("BTC/USDT.BINANCE", 700), ("ETH/USDT.BINANCE", 300)):
        view = writer.view(TICKS_TABLE, ticker)
        rows = invented(ticker, count, first=1, start_ns=START_NS, span_ns=10**9)
        view.write(rows)
        writer.commit(view, view.write(rows))
    monkeypatch.chdir(tmp_path)
    capsys.readouterr()
    exec("\n".join(re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)), {})
    assert capsys.readouterr().out.split() == ["700"] * 3
