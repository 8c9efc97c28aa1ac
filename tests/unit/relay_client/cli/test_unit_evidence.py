"""What ``relay record add ASSET`` fetches to check the units of contracts."""

from types import SimpleNamespace

from relay.errors import RetryableError
from relay_client.cli.unit_evidence import fetch_unit_evidence


def test_only_exchanges_with_own_sizes_or_without_an_interval_are_asked_and_a_failure_is_reported(capsys):
    def history(ticker, **_):
        asked.add(("bars", ticker.rpartition(".")[2]))
        if ticker.endswith("OKX"):
            raise RetryableError("OKX is down")

    def funding(ticker, **_):
        asked.add(("funding", ticker.rpartition(".")[2]))

    asked = set()
    tickers = [f"BTC/USDT:USDT.{exchange}" for exchange in ("BINANCE", "OKX", "BITGET", "MEXC")]
    fetch_unit_evidence(SimpleNamespace(history=history, funding=funding), tickers, None)
    assert asked == {("bars", "OKX"), ("bars", "MEXC"), ("funding", "BITGET"), ("funding", "MEXC")}
    assert "1 of 4 fetches have not ended, so run this again later: OKX is down" in capsys.readouterr().err
