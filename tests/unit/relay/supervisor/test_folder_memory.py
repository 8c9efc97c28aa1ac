"""What a data folder knows of its exchanges and its prices, at a start and in a systemd unit."""

import pytest
from click.testing import CliRunner

from relay.config import load_settings
from relay.errors import SettingsError
from relay.model.tickers import BUILT_IN_EXCHANGES
from relay.supervisor.commands import service
from relay.supervisor.folder.folder_exchanges import remember_exchanges, with_remembered_exchanges
from relay.supervisor.settings import UpSettings


def started(folder, **overrides):
    overrides["data_folder"] = folder
    settings = with_remembered_exchanges(load_settings(UpSettings, overrides=overrides), overrides, None)
    remember_exchanges(settings)
    return settings.exchanges


def test_a_folder_keeps_its_exchanges_until_others_are_set(tmp_path):
    assert started(tmp_path) == BUILT_IN_EXCHANGES
    assert started(tmp_path, exchanges=["OKX", "BYBIT"]) == started(tmp_path) == ("OKX", "BYBIT")
    assert started(tmp_path, exchanges=["KRAKEN"]) == started(tmp_path) == ("KRAKEN",)


def test_a_remembered_exchange_that_cannot_be_served_names_the_file(tmp_path):
    (tmp_path / "exchanges").write_text("NOWHERE\n")
    with pytest.raises(SettingsError, match=r"NOWHERE.*exchanges, unless you set RELAY_UP_EXCHANGES"):
        started(tmp_path)


def unit(folder, *options, source="", **environment):
    if source:
        (folder / "source").write_text(f"{source}\n")
    return CliRunner().invoke(service, ["--data", str(folder), *options], env=environment)


def start_line(done):
    [line] = (one for one in done.stdout.splitlines() if one.startswith("ExecStart="))
    return line


@pytest.mark.parametrize("source", ["", "simulated"])
def test_no_unit_records_the_simulation_unasked(tmp_path, source):
    refused = unit(tmp_path, source=source, RELAY_UP_LIVE="true")
    assert (refused.stdout, "--live or --simulated" in str(refused.exception)) == ("", True)
    assert start_line(unit(tmp_path, "--simulated")).endswith(str(tmp_path))


def test_a_folder_of_real_prices_gets_a_live_unit(tmp_path):
    assert start_line(unit(tmp_path, source="live")).endswith(f"{tmp_path} --live")
    assert start_line(unit(tmp_path, "--live")).endswith(f"{tmp_path} --live")


def test_settings_that_the_service_reads_count(tmp_path):
    (tmp_path / "relay.toml").write_text("[up]\nlive = true\n")
    assert unit(tmp_path, "--config", str(tmp_path / "relay.toml")).exit_code == 0
    (tmp_path / "environment").write_text("RELAY_UP_LIVE=false\n")
    assert unit(tmp_path, "--config", str(tmp_path / "relay.toml")).stdout == ""
    (tmp_path / "environment").write_text("RELAY_UP_LIVE=1\n")
    assert unit(tmp_path).exit_code == 0


@pytest.mark.parametrize(("option", "source"), [("--live", "simulated"), ("--simulated", "live")])
def test_no_unit_is_printed_that_its_folder_would_refuse(tmp_path, option, source):
    refused = unit(tmp_path, option, source=source)
    assert (refused.stdout, type(refused.exception)) == ("", SettingsError)
