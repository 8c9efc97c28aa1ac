"""Keeps real, recorded and invented prices apart. A stored range is never fetched again, whatever its origin."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from relay.config.public_data import VARIABLE, inherited_notice, inherited_public_data, save_public_data
from relay.errors import SettingsError
from relay.model.tickers import parse_ticker
from relay.supervisor.settings import UpSettings
from relay.tables.folder_source import MIXED_FILE, SOURCE_FILE, FolderSource
from relay.tables.settings import TableSettings

__all__ = ["record_price_source"]

_MARKED_FILE = "imports-marked"
"""The file that names the price source for which imported tickers were last excluded from the simulation."""


def record_price_source(settings: UpSettings, report: Callable[[str], None] = lambda _: None) -> None:
    """Record where the data folder's prices come from, and keep its imported tickers out of the simulation.

    A folder of simulated prices may switch to replaying a file, if it has no bars of that file's ticker. Every later
    start must then use that replay.

    Raises:
        SettingsError: the folder holds data of another source.
    """
    folder = settings.data_folder.resolve()
    tables = settings.tables()
    ticker = str(parse_ticker(settings.replay_ticker)) if settings.replay_ticker else ""
    kind = "live" if settings.live else "recorded" if ticker else "simulated"
    found = FolderSource.read(folder)
    wanted = FolderSource(kind, ticker)
    has_tables = Path(tables.catalog_uri.removeprefix("sqlite:///")).exists()
    if str(found) != str(wanted):
        may_change = (found.kind, kind) == ("simulated", "recorded") and not _has_bars(tables, ticker)
        if found.kind and not may_change:
            other = f".data-{kind}-2" if folder.name == f".data-{kind}" else f".data-{kind}"
            raise SettingsError(
                f"expected a folder for {wanted} data, but {folder} holds {found} data, and invented prices would "
                f"be served as real; pass --data {other}, or delete {folder / SOURCE_FILE} to mix them"
            )
        if has_tables and not found.kind:
            (folder / MIXED_FILE).touch()
        (folder / SOURCE_FILE).write_text(f"{wanted}\n")
    _save_public_data_names(settings, is_used=has_tables, report=report)
    marked = folder / _MARKED_FILE
    if not (found.kind and marked.exists() and marked.read_text() == str(wanted)):
        if has_tables:
            _mark_imports(tables, FolderSource.read(folder), report)
        marked.write_text(str(wanted))


def _save_public_data_names(settings: UpSettings, *, is_used: bool, report: Callable[[str], None]) -> None:
    """Save the public data names in the ingestor's spill folder, and in the data folder: backups omit the spill."""
    folder = settings.data_folder.resolve()
    names = inherited_public_data(folder, is_used=is_used)
    save_public_data(folder, names)
    save_public_data(folder / "ingestor" / "spill", names)
    if settings.live and VARIABLE not in os.environ and (notice := inherited_notice(names, settings.exchanges)):
        report(notice)


def _mark_imports(tables: TableSettings, source: FolderSource, report: Callable[[str], None]) -> None:
    """Update the flags that exclude imported tickers from the simulation.

    Earlier releases set none, and a flag must be removed once its ticker is no longer simulated.
    """
    # Imported late: PyIceberg would add a second to every start.
    from relay.tables.upkeep.simulated_rows import SimulatedRows

    rows = SimulatedRows(tables)
    marks = rows.marks()
    rows.clear_import_marks(ticker for ticker in marks if not source.simulates(ticker))
    imported = rows.imported() if source.kind != "live" else {}
    fresh = {ticker: mark for ticker, mark in imported.items() if source.simulates(ticker) and ticker not in marks}
    rows.mark(fresh)
    for ticker in sorted(fresh):
        text = f"{ticker} has imported rows, so the simulation does not serve it"
        if (count := sum(rows.count(ticker).values())) and not source.is_mixed:
            text += f"; {count} other rows of it may be simulated, and the next import of it removes them"
        report(text)


def _has_bars(tables: TableSettings, ticker: str) -> bool:
    from relay.tables.reader import open_tables

    with closing(open_tables(tables)) as lake:
        return lake.has_bars(ticker)
