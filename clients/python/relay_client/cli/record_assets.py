"""The part of ``relay record`` that turns the names of assets into one recording for each market."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import click

from relay.access.redaction import escape_control_codes
from relay.errors import PeerError, RetryableError
from relay.model.contracts import is_contract
from relay.model.kinds.registry import kind_word
from relay.protocol.recordings import BARS
from relay_client.assets.recording import (
    ASSET_KINDS,
    TOP_KINDS,
    choose_asset,
    choose_top,
    listed_tickers,
    request_unit_evidence,
)
from relay_client.client import Client
from relay_client.common.arguments import checked_kind
from relay_client.common.flow import run
from relay_client.recordings.flows import add_listed
from relay_client.values.recording import Recording

__all__ = ["add_assets", "recorded_tickers"]

_NO_MARKET = "//"


def add_assets(
    client: Client,
    names: Sequence[str],
    top: int | None,
    asked: Mapping[str, Any],
    *,
    timeout: int | None,
    dry_run: bool,
) -> list[Recording]:
    """Record the markets of some assets and of the ``top`` most traded ones, and print a line for each asset."""
    if not names and top is None:
        return []
    context = client._context
    given = [checked_kind(kind).name for kind in asked["kinds"]] + ([BARS] if asked["bars"] else [])
    _refresh_market_lists(client, timeout)
    choices = [run(choose_asset(context, name, given or ASSET_KINDS, timeout)) for name in names]
    if top is not None:
        choices.append(run(choose_top(context, top, given or TOP_KINDS, timeout)))
    entries = []
    for choice in choices:
        for asset, markets in choice.kinds.items():
            for ticker, kinds in markets.items():
                own = {
                    "kinds": [kind for kind in kinds if kind != BARS],
                    "bars": asked["bars"] if BARS in kinds else (),
                }
                entries.append(run(add_listed(context, ticker, **{**asked, **own}, dry_run=dry_run, timeout_s=timeout)))
            click.echo(f"{'would record' if dry_run else 'recording'} {asset}: {_describe(markets)}")
        for notice in choice.notices:
            click.echo(escape_control_codes(notice), err=True)
    if top is not None and len(choices[-1].kinds) < top:
        click.echo(f"--top {top} found only {len(choices[-1].kinds)} with these kinds on the served exchanges")
    if not dry_run:
        tickers = {ticker for choice in choices for markets in choice.kinds.values() for ticker in markets}
        _request_unit_evidence(client, sorted(filter(is_contract, tickers)), timeout)
    return entries


def recorded_tickers(client: Client, asset: str, timeout: int | None) -> list[str]:
    """Return the recordings of single markets of an asset."""
    listed = run(listed_tickers(client._context, asset, timeout))
    return sorted(listed.intersection(entry.name for entry in client.recordings.list(timeout=timeout)))


def _refresh_market_lists(client: Client, timeout: int | None) -> None:
    """Fetch every exchange's list of markets, and wait until all are stored.

    A search is answered as soon as anything matches, so a new server would seem to have only its fastest exchanges.
    One that matches nothing waits for all of them.
    """
    try:
        client.symbols(_NO_MARKET, refresh=True, contracts=True, timeout=timeout)
    except (PeerError, RetryableError) as error:
        click.echo(escape_control_codes(f"markets may be missing, so run this again later: {error}"), err=True)


def _request_unit_evidence(client: Client, contracts: Sequence[str], timeout: int | None) -> None:
    try:
        for contract in contracts:
            run(request_unit_evidence(client._context, contract, timeout))
    except (PeerError, RetryableError) as error:
        text = f"some contracts' sizes and funding intervals stay unchecked, so run this again later: {error}"
        click.echo(escape_control_codes(text), err=True)


def _describe(markets: Mapping[str, Sequence[str]]) -> str:
    kinds = dict.fromkeys("bars" if kind == BARS else kind_word(kind) for own in markets.values() for kind in own)
    exchanges = sorted({ticker.rpartition(".")[2] for ticker in markets})
    count = "1 market" if len(markets) == 1 else f"{len(markets)} markets"
    return f"{', '.join(kinds)} of {count} on {', '.join(exchanges)}"
