"""Records assets: one recording for each market, and a note to the manager of what later listings get."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from relay.errors import AccessError, PeerError, SettingsError
from relay.model.kinds.registry import FUNDING, OPEN_INTEREST
from relay.model.periods import DAY_NS, HOUR_NS, HOUR_SECONDS, align_down_ns
from relay.protocol.asset_recordings import checked_asset_recording, market_recording
from relay.protocol.recordings import BARS, live_kinds, recorded_series
from relay.protocol.v1 import recording_pb2
from relay_client.assets.recording import (
    ASSET_KINDS,
    TOP_KINDS,
    MarketChoice,
    choose_asset,
    choose_top,
    refresh_market_lists,
)
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.recordings.requests import send_addition
from relay_client.values.recording import Recording

__all__ = ["AssetRecordings", "add_assets"]

_BARS_REACH_NS = 26 * HOUR_NS
"""The change and the volume of 24 hours need the bar before them, and the newest bar has not closed yet."""
_FUNDING_LEAD_NS = DAY_NS
"""A settlement's interval is the time since the one before."""


@dataclass(slots=True)
class AssetRecordings:
    """The recordings of each asset's markets, and notices of what they may lack.

    Attributes:
        shortfall: says that there are fewer assets than were asked for; otherwise empty.
    """

    by_asset: dict[str, list[Recording]] = field(default_factory=dict)
    notices: list[str] = field(default_factory=list)
    shortfall: str = ""


def add_assets(
    context: ClientContext,
    names: Sequence[str],
    wanted: recording_pb2.Recording,
    *,
    top: int | None = None,
    dry_run: bool = False,
    timeout_s: float | None,
) -> Flow[AssetRecordings]:
    """Record some assets and the ``top`` most traded ones. Nothing is added if one of the names is unknown."""
    added = AssetRecordings()
    if not names and top is None:
        return added
    given = [kind for kind, _ in recorded_series(wanted)]
    added.notices += yield from refresh_market_lists(context, timeout_s)
    chosen: list[tuple[MarketChoice, Sequence[str]]] = []
    for name in names:
        choice = yield from choose_asset(context, name, given or _with_fetched_kinds(ASSET_KINDS), timeout_s)
        chosen.append((choice, ASSET_KINDS))
    if top is not None:
        choice = yield from choose_top(
            context, top, given or TOP_KINDS, timeout_s, also=() if given else _with_fetched_kinds(())
        )
        chosen.append((choice, TOP_KINDS))
        if len(choice.kinds) < top:
            added.shortfall = f"--top {top} found only {len(choice.kinds)} with these kinds on the served exchanges"
    for choice, default_kinds in chosen:
        added.notices += choice.notices
        for asset, markets in choice.kinds.items():
            of_asset = _asset_recording(asset, wanted, default_kinds)
            if dry_run:
                added.by_asset[asset] = _previews(of_asset, markets)
                continue
            try:
                entries = yield from _add_markets(context, of_asset, markets, timeout_s)
            except AccessError as error:
                if given or wanted.since:
                    raise
                # A key that may only subscribe still gets the live kinds.
                entries = yield from _add_markets(context, _only_live(of_asset), markets, timeout_s)
                added.notices.append(f"funding and bars are not recorded: {error}")
            if not all(one.asset for one in entries):
                added.notices.append("following an asset's new listings, and its past, need a relay of 0.7.0 or later")
            earlier = added.by_asset.get(asset, ())
            added.by_asset[asset] = list({one.name: one for one in (*earlier, *entries)}.values())
    added.notices = list(dict.fromkeys(added.notices))
    return added


def _with_fetched_kinds(kinds: Sequence[str]) -> list[str]:
    return [*kinds, FUNDING.name, OPEN_INTEREST.name, BARS]


def _asset_recording(
    asset: str, wanted: recording_pb2.Recording, default_kinds: Sequence[str]
) -> recording_pb2.Recording:
    now_ns = time.time_ns()
    entry = recording_pb2.Recording(name=asset)
    entry.MergeFrom(wanted)
    if not recorded_series(wanted):
        _add_defaults(entry, default_kinds, now_ns)
    try:
        return checked_asset_recording(entry, now_ns=now_ns)
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def _add_defaults(entry: recording_pb2.Recording, live: Sequence[str], now_ns: int) -> None:
    """Add the default kinds. Only funding, open interest and bars reach back, because the past of the rest is large."""
    start_ns = entry.since or now_ns
    entry.only_contracts = live == TOP_KINDS
    entry.kinds.extend([*live, FUNDING.name])
    entry.periods.append(HOUR_SECONDS)
    for kind in live:
        entry.starts.add(kind=kind)
    entry.starts.add(kind=FUNDING.name, since=start_ns - _FUNDING_LEAD_NS)
    bars_ns = align_down_ns(min(start_ns, now_ns - _BARS_REACH_NS), HOUR_SECONDS)
    entry.starts.add(kind=BARS, period_seconds=HOUR_SECONDS, since=bars_ns)
    if entry.since:
        entry.kinds.append(OPEN_INTEREST.name)


def _only_live(of_asset: recording_pb2.Recording) -> recording_pb2.Recording:
    return recording_pb2.Recording(
        name=of_asset.name,
        kinds=live_kinds(of_asset),
        notify_user=of_asset.notify_user,
        standby=of_asset.standby,
        only_contracts=of_asset.only_contracts,
    )


def _market_recordings(
    of_asset: recording_pb2.Recording, markets: Mapping[str, Sequence[str]]
) -> list[recording_pb2.Recording]:
    entries = (market_recording(of_asset, ticker, served) for ticker, served in markets.items())
    return [one for one in entries if one is not None]


def _previews(of_asset: recording_pb2.Recording, markets: Mapping[str, Sequence[str]]) -> list[Recording]:
    entries = _market_recordings(of_asset, markets)
    return [Recording.of(recording_pb2.RecordingState(recording=one, tickers=[one.name])) for one in entries]


def _add_markets(
    context: ClientContext,
    of_asset: recording_pb2.Recording,
    markets: Mapping[str, Sequence[str]],
    timeout_s: float | None,
) -> Flow[list[Recording]]:
    added = []
    for entry in _market_recordings(of_asset, markets):
        recording = yield from send_addition(context, entry, timeout_s, of_asset=of_asset)
        added.append(recording)
    return added
