"""Tables without a terminal."""

from __future__ import annotations

import pytest
from rich.table import Table

from relay.observability.console import table_console


def test_without_a_terminal_no_cell_is_cut(capsys, monkeypatch):
    monkeypatch.delenv("COLUMNS", raising=False)
    table = Table("a", "b")
    table.add_row("x" * 150, "y" * 150)
    table_console().print(table)
    shown = capsys.readouterr().out
    assert "x" * 150 in shown
    assert "y" * 150 in shown
    assert max(map(len, shown.splitlines())) < 400


def test_who_names_a_width_gets_it(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "60")
    table_console().print("x" * 100)
    assert max(map(len, capsys.readouterr().out.splitlines())) == 60


@pytest.mark.parametrize("width", [60, 80, 120])
def test_a_table_that_is_too_wide_continues_below_with_whole_words(capsys, monkeypatch, width):
    monkeypatch.setenv("COLUMNS", str(width))
    ticker = "1000PEPE/USDT:USDT.BINANCE"
    cells = ["2024-01-01 00:00", "2024-01-08 00:00", "12,345,678", "archive:binance", "99.99 %", "123.4 MB"]
    table = Table("ticker", "data", *"abcdef")
    table.add_row(ticker, "tick", *cells)
    table.add_row(ticker, "ohlc:1m", *cells)
    table_console().print(table)
    lines = capsys.readouterr().out.splitlines()
    assert max(map(len, lines)) <= width
    for cell in cells:
        assert [line for line in lines if ticker in line and "ohlc:1m" in line and cell in line]


def test_a_word_that_is_wider_than_the_terminal_is_folded(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    table = Table("part", "log")
    table.add_row("manager", "/" * 150)
    table_console().print(table)
    assert capsys.readouterr().out.count("/") == 150
