"""Every built-in exchange is registered, and its folder has the same files as the others."""

from __future__ import annotations

from pathlib import Path

import ingestors.exchanges
from ingestors.exchanges.registry import definition_of
from ingestors.settings import IngestorSettings
from relay.protocol.tickers import BUILT_IN_EXCHANGES


def test_the_built_in_exchanges_and_no_others_have_live_feeds():
    names = (*BUILT_IN_EXCHANGES, "OKX")
    assert tuple(name for name in names if definition_of(name, IngestorSettings()).open_live) == BUILT_IN_EXCHANGES


def test_the_folders_have_the_same_file_names():
    for name in (*BUILT_IN_EXCHANGES, "coinbase_advanced"):
        folder = Path(ingestors.exchanges.__file__).with_name(name.lower())
        assert {path.stem for path in folder.glob("*.py")} >= {"rest", "errors", "socket", "fills"}
