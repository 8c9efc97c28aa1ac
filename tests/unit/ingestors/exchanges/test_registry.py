"""Each exchange's settings come from its folder, and a simulation replaces all of its hosts."""

from __future__ import annotations

import pytest

from ingestors.exchanges.registry import definition_of
from ingestors.settings import IngestorSettings
from relay.access.redaction import redact
from relay.config import load_settings
from relay.config.exchanges import registered_exchanges
from relay.errors import SettingsError
from relay.model.settling import default_settling
from relay.model.tickers import BUILT_IN_EXCHANGES


def loaded(tmp_path, text):
    (tmp_path / "relay.toml").write_text(text)
    return load_settings(IngestorSettings, config_file=tmp_path / "relay.toml")


def test_the_default_exchanges_are_registered_and_ccxt_has_no_live_feed():
    assert all("tick" in definition_of(name).live for name in BUILT_IN_EXCHANGES)
    assert not definition_of("MEXC").live


@pytest.mark.parametrize("name", registered_exchanges())
def test_imported_bars_settle_no_sooner_than_fetched_ones(name):
    assert default_settling(name).bars_seconds >= definition_of(name).settling.bars_seconds


@pytest.mark.parametrize("name", [*registered_exchanges(), "MEXC"])
@pytest.mark.parametrize("left_over", [None, "https://api.example.invalid", "https://127.0.0.1.example.invalid"])
def test_with_a_simulation_no_url_leads_anywhere_else(name, left_over):
    pytest.importorskip("ccxt")
    keys = [key for key in definition_of(name).settings.model_fields if key.endswith("_url")]
    table = {key: left_over.replace("http", "ws") if "socket" in key else left_over for key in keys if left_over}
    config = IngestorSettings(simulation_url="http://simulation:8080", exchange={name.lower(): table}).config_of(name)
    assert keys
    for key in keys:
        assert config.url(key).startswith(("ws" if "socket" in key else "http") + "://simulation:8080/")


def test_a_local_server_may_stand_in_for_one_host_of_the_simulation():
    settings = IngestorSettings(simulation_url="http://simulation:8080", kraken_base_url="http://127.0.0.1:1")
    assert settings.config_of("KRAKEN").url("base_url") == "http://127.0.0.1:1"


def test_released_keys_and_variables_are_aliases_of_the_tables(tmp_path, monkeypatch):
    monkeypatch.setenv("RELAY_INGESTOR_COINBASE_API", "advanced")
    monkeypatch.setenv("RELAY_INGESTOR_EXCHANGE__KRAKEN__SOCKET_URL", "ws://c")
    text = '[ingestor]\nbinance_stream = "aggTrade"\n[ingestor.exchange.kraken]\nbase_url = "http://b"'
    settings = loaded(tmp_path, text)
    assert (settings.exchange.coinbase.api, settings.exchange.binance.stream) == ("advanced", "aggTrade")
    assert (settings.kraken_base_url, settings.kraken_socket_url) == ("http://b", "ws://c")


@pytest.mark.parametrize("variable", ["", "BINANCE_API_KEY_FILE", "EXCHANGE__BINANCE__API_KEY_FILE"])
def test_a_key_is_read_from_a_file_and_masked(tmp_path, monkeypatch, variable):
    (path := tmp_path / "key").write_text(key := f"made-up-key-{len(variable)}-for-a-test")
    if variable:
        monkeypatch.setenv(f"RELAY_INGESTOR_{variable}", str(path))
    settings = loaded(tmp_path, "" if variable else f'[ingestor.exchange.binance]\napi_key_file = "{path}"')
    assert settings.exchange.binance.api_key.get_secret_value() == key
    assert key not in redact(key) + str(settings)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[ingestor.exchange.krakn]", "did you mean kraken"),
        ("[ingestor.exchange.KRAKEN]", "did you mean kraken"),
        ('[ingestor.exchange.binance]\napikey = "hidden"', "exchange.binance.apikey"),
        ('[ingestor.exchange.mexc]\nbase_url = "mexc.invalid"', "exchange.mexc.base_url"),
        ("[ingestor]\nexchange = 3", "ingestor.exchange"),
    ],
)
def test_a_mistake_in_a_table_is_named(tmp_path, text, said):
    pytest.importorskip("ccxt")
    with pytest.raises(SettingsError, match=said) as caught:
        loaded(tmp_path, text)
    assert "hidden" not in str(caught.value)
