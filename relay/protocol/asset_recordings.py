"""Which markets and kinds belong to an asset's recording (spec 0031). The SDK and the manager choose alike."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from relay.errors import PeerError, SettingsError
from relay.model.assets import DOLLARS, checked_asset, market_type_of
from relay.model.contracts import is_contract
from relay.model.kinds.feeds import market_fault
from relay.model.tickers import parse_ticker
from relay.protocol.recordings import checked_series, live_kinds, recorded_series, series_since_ns
from relay.protocol.v1.recording_pb2 import Recording

__all__ = ["checked_asset_recording", "is_asset_market", "market_recording", "served_kinds"]


def is_asset_market(ticker: str) -> bool:
    """Return whether its asset's name stands for a market: a spot market or a perpetual in dollars."""
    name = parse_ticker(ticker)
    return name.quote in DOLLARS and market_type_of(name) in ("spot", "perpetual")


def served_kinds(ticker: str, kinds: Iterable[str], unserved: Collection[str]) -> list[str]:
    """Return those of some kinds that a market has. ``unserved`` is what its exchange's list rules out."""
    return [kind for kind in kinds if kind not in unserved and not market_fault(ticker, kind)]


def checked_asset_recording(entry: Recording, *, now_ns: int) -> Recording:
    """Validate and normalize the recording of an asset.

    Raises:
        PeerError: with the code of the first field that is wrong.
    """
    try:
        asset = checked_asset(entry.name)
    except SettingsError as error:
        raise PeerError(str(error), code=error.code) from error
    checked = checked_series(entry, asset, now_ns=now_ns)
    checked.asset = asset
    checked.only_contracts = entry.only_contracts
    return checked


def market_recording(of_asset: Recording, ticker: str, served: Collection[str]) -> Recording | None:
    """Return what an asset's recording wants of a market that has the kinds ``served``; None if nothing."""
    since = {one: series_since_ns(of_asset, *one) for one in recorded_series(of_asset) if one[0] in served}
    if not since or (of_asset.only_contracts and not is_contract(ticker)):
        return None
    entry = Recording(
        name=ticker,
        kinds=[kind for kind, period in since if not period],
        periods=[period for _, period in since if period],
        owner_mark=of_asset.owner_mark,
        notify_user=of_asset.notify_user,
        asset=of_asset.name,
    )
    entry.standby = of_asset.standby and bool(live_kinds(entry))
    if len(set(since.values())) == 1:
        entry.since = max(since.values())
        return entry
    # `since` stays 0, because a manager before 0.7.0 ignores `starts`, and would fetch the past of every kind.
    for (kind, period), since_ns in since.items():
        if since_ns:
            entry.starts.add(kind=kind, period_seconds=period, since=since_ns)
    return entry
