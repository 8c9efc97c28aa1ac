"""Fetches what comparisons need to check a contract's size, and to know its funding interval (decision 0093)."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import click

from relay.access.redaction import escape_control_codes
from relay.errors import RelayError
from relay.model.tickers import parse_ticker
from relay.model.venues import WITHOUT_FUNDING_INTERVAL, usual_unit
from relay_client.client import Client

__all__ = ["fetch_unit_evidence"]

_FETCHES_AT_ONCE = 32
_WAIT_S = 180


def fetch_unit_evidence(client: Client, contracts: Iterable[str], timeout_s: int | None) -> None:
    """Fetch the last day's candles or settlements of the contracts that need them. A failure is only reported."""
    if not (fetches := [fetch for ticker in contracts for fetch in _fetches_of(client, ticker)]):
        return
    click.echo("fetching a day of candles and funding, to check the contracts' units", err=True)
    deadline = time.monotonic() + (timeout_s or _WAIT_S)
    pool = ThreadPoolExecutor(_FETCHES_AT_ONCE)
    try:
        failures = [text for text in pool.map(partial(_failure_of, deadline), fetches) if text]
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    if failures:
        text = f"{len(failures)} of {len(fetches)} fetches have not ended, so run this again later: {failures[0]}"
        click.echo(escape_control_codes(text), err=True)


def _fetches_of(client: Client, ticker: str) -> Iterator[Callable[..., object]]:
    name = parse_ticker(ticker)
    if usual_unit(name) is None:
        yield partial(client.history, ticker, period="1h", last="1d")
    if name.exchange in WITHOUT_FUNDING_INTERVAL:
        yield partial(client.funding, ticker, last="1d")


def _failure_of(deadline: float, fetch: Callable[..., object]) -> str:
    if (left_s := deadline - time.monotonic()) <= 0:
        return "the time is over"
    try:
        fetch(timeout=left_s)
    except RelayError as error:
        return str(error)
    return ""
