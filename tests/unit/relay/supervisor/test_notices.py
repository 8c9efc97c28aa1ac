"""What `relay up` and `relay status` say where a user could be misled."""

from relay.supervisor.feed_tables import tickers_table
from relay.supervisor.settings import unread_tables_notice


def test_tables_that_relay_up_does_not_read_are_named(tmp_path):
    config = tmp_path / "relay.toml"
    config.write_text("[up]\ningestors = 2\n")
    assert unread_tables_notice(config) == ""
    config.write_text("[up]\ningestors = 2\n[ingestor]\nraw_days = 3\n")
    assert "not [ingestor]; set those as environment variables, such as RELAY_INGESTOR_" in unread_tables_notice(config)


def test_a_standby_is_told_from_the_feed():
    feed = {"state": "UP", "lagging": False, "data_age_ms": 5}
    parts = [
        {"name": "ingestor", "tickers": {"BTC/USDT.BINANCE": feed}},
        {"name": "ingestor-2", "tickers": {"BTC/USDT.BINANCE": feed | {"is_shadow": True}}},
    ]
    assert list(tickers_table(parts).columns[1].cells) == ["UP", "UP, standby on ingestor-2"]
