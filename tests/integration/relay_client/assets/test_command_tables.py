"""What ``relay across`` prints for a terminal."""

from unittest.mock import Mock

import pyarrow as pa

from relay_client import Client
from relay_client.assets.results import AssetSamples
from tests.integration.relay_client.test_commands import relay


def test_columns_of_times_and_notes_appear_only_where_they_say_something(world):
    def words(*options):
        return set(relay(world, "across", "PEPE", "--total", "open_interest", *options).stdout.split())

    headings = {"time", "partial", "notes"}
    assert headings <= words("--end", "2024-03-01T23:42Z", "--last", "3m")
    assert headings & words("--end", "2024-03-01T23:36Z") == {"partial"}


def test_an_option_that_needs_an_asset_asks_for_one(world):
    assert "relay across BTC" in relay(world, "across", "--best").stderr


def test_a_live_comparison_prints_each_notice_once_also_a_later_one(world, monkeypatch):
    samples = [
        Mock(AssetSamples, notices=notices, is_simulated=False, to_arrow=lambda: pa.table({"price": [1]}))
        for notices in (["first"], ["first"], ["first", "later"])
    ]
    monkeypatch.setattr(Client, "live_across", lambda *_, **__: samples)
    result = relay(world, "across", "PEPE", "--live", "--json")
    assert result.stderr.splitlines() == ["first", "later"]
    assert result.stdout.splitlines() == ['[{"price": 1}]'] * 3
