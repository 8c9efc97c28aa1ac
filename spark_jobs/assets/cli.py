"""``relay data set-asset``: correct which asset a market trades."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import click

from relay.config import load_settings
from relay.errors import PeerError, SettingsError
from relay.model.assets import asset_of_market, checked_asset
from relay.model.contracts import is_contract
from relay.model.research_arguments import checked_size
from relay.model.tickers import typed_ticker
from relay.protocol.codes import ErrorCode

__all__ = ["set_asset"]


@click.command("set-asset")
@click.argument("ticker")
@click.argument("asset", required=False)
@click.option("--multiplier", metavar="COINS", help="The coins that its price is for.  [default: as its name says]")
@click.option("--contract-size", metavar="NUMBER", help="What one contract is, instead of the listed size.")
@click.option("--reset", is_flag=True, help="Remove the correction, so that names and prices decide again.")
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of `relay up`.  [default: .data]")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [job]).")
def set_asset(
    ticker: str,
    asset: str | None,
    multiplier: str | None,
    contract_size: str | None,
    data: Path | None,
    config: Path | None,
    *,
    reset: bool,
) -> None:
    """Let TICKER count for ASSET in all comparisons, whatever its name and price. Run it on the server.

    \b
    relay data set-asset MATIC/USDT.BINANCE POL
    relay data set-asset ETH/USDT:USDT.HTX ETH --contract-size 0.01

    To take a market out of an asset, give it another name. `relay data assets` lists the result.
    """
    from relay.tables.assets.listings import Evidence, Listing
    from relay.tables.assets.writer import AssetWriter
    from relay.tables.reader import open_tables
    from spark_jobs.runtime.data_folder import platform_config_path
    from spark_jobs.runtime.settings import JobSettings

    ticker = typed_ticker(ticker)
    if reset == (asset is not None) or (reset and (multiplier or contract_size)):
        raise SettingsError("expected either an ASSET or --reset alone, as in `relay data set-asset TICKER BTC`")
    if contract_size and not is_contract(ticker):
        raise SettingsError(f"expected a contract with --contract-size, got the spot market {ticker}")
    settings = load_settings(JobSettings, config_file=config or platform_config_path(data, is_batch=True)).tables()
    listing = None
    if asset is not None:
        with closing(open_tables(settings)) as tables:
            if not tables.is_stored(ticker):
                text = f"expected a listed or stored market, got {ticker}; `relay data list` shows the stored ones"
                raise PeerError(text, code=ErrorCode.UNKNOWN_SYMBOL)
            symbol = next((state.native_symbol for state in reversed(tables.market_changes(ticker))), "")
        coins = checked_size("--multiplier", multiplier) if multiplier else asset_of_market(ticker, symbol).multiplier
        size = float(checked_size("--contract-size", contract_size)) if contract_size else None
        listing = Listing(ticker, checked_asset(asset), float(coins), Evidence.USER, contract_size=size)
    with closing(AssetWriter(settings)) as writer:
        writer.correct(ticker, listing)
    if listing is None:
        click.echo(f"the name and the prices of {ticker} decide again")
    else:
        click.echo(f"{ticker} counts for {listing.asset}; its price is for {listing.multiplier:,.10g} of its coins")
