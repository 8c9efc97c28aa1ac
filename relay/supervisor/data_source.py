"""Keeps real, recorded and invented prices apart. A stored range is never fetched again, whatever its origin."""

from __future__ import annotations

from contextlib import closing

from relay.errors import SettingsError
from relay.protocol.tickers import parse_ticker
from relay.supervisor.settings import UpSettings
from relay.tables.settings import TableSettings

__all__ = ["claim_source"]


def claim_source(settings: UpSettings) -> None:
    """Record where the data folder's prices come from.

    A simulated folder may take a recording of a ticker that it has no bars of; from then on it needs that recording.

    Raises:
        SettingsError: the folder holds data of another source.
    """
    folder = settings.data_folder.resolve()
    ticker = str(parse_ticker(settings.replay_ticker)) if settings.replay_ticker else ""
    kind = "live" if settings.live else "recorded" if ticker else "simulated"
    marker, wanted = folder / "source", f"{kind} {ticker}".strip()
    found = marker.read_text().strip() if marker.exists() else ""
    if found == wanted:
        return
    may_change = (found, kind) == ("simulated", "recorded") and not _has_bars(settings.tables(), ticker)
    if found and not may_change:
        other = f".data-{kind}-2" if folder.name == f".data-{kind}" else f".data-{kind}"
        raise SettingsError(
            f"expected a folder for {wanted} data, but {folder} holds {found} data, and invented prices would "
            f"be served as real; pass --data {other}, or delete {marker} to mix them"
        )
    marker.write_text(wanted + "\n")


def _has_bars(tables: TableSettings, ticker: str) -> bool:
    # Imported late: PyIceberg would add a second to every start.
    from relay.tables.reader import open_tables

    with closing(open_tables(tables)) as lake:
        return lake.has_bars(ticker)
