"""The recordings of assets, which give each new listing a recording of its own (decision 0100). No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from relay.manager.engine.commands import Command, DropRecording, SaveRecording
from relay.manager.recordings.engine.extension import extended, recording_key
from relay.model.assets import asset_of_market
from relay.protocol.asset_recordings import checked_asset_recording, is_asset_market, market_recording, served_kinds
from relay.protocol.recordings import recorded_series, set_series_since, since_by_series
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.recording_pb2 import Recording

__all__ = [
    "AssetRecordings",
    "ListedMarket",
    "MarketsByAsset",
    "is_of_whole_asset",
    "markets_by_asset",
    "recording_of_listing",
]


class ListedMarket(NamedTuple):
    """A traded market, with the kinds that its exchange does not serve. ``listed_ns`` is 0 unless it is stated."""

    ticker: str
    unserved: tuple[str, ...] = ()
    listed_ns: int = 0


MarketsByAsset = Mapping[str, Sequence[ListedMarket]]


def is_of_whole_asset(recording: Recording) -> bool:
    """Return whether a stored recording is an asset's, and not that of a market or a pattern."""
    return recording.name == recording.asset


def markets_by_asset(markets: Iterable[Market]) -> dict[str, list[ListedMarket]]:
    """Return the traded markets that each asset's name stands for."""
    found: dict[str, list[ListedMarket]] = {}
    for market in markets:
        if market.status == Market.ACTIVE and not market.alias_of and is_asset_market(market.market_id):
            listed = ListedMarket(market.market_id, tuple(one.kind for one in market.unserved), market.listed_at)
            found.setdefault(asset_of_market(market.market_id, market.native_symbol).asset, []).append(listed)
    return found


class AssetRecordings:
    """What each owner wants of an asset's markets. An asset is recorded as long as one of its markets is."""

    def __init__(self, stored: Iterable[Recording]) -> None:
        self._by_key = {recording_key(one): one for one in stored}

    def __bool__(self) -> bool:
        return bool(self._by_key)

    def extended_by(self, wanted: Recording, market: Recording, *, now_ns: int) -> Recording:
        """Return an asset's recording as it will be once one of its markets has been added. Nothing changes yet.

        Raises:
            PeerError: a field is wrong.
        """
        wanted.owner_mark = market.owner_mark
        wanted.notify_user = market.notify_user
        new = checked_asset_recording(wanted, now_ns=now_ns)
        old = self._by_key.get(recording_key(new))
        return new if old is None else extended(old, new)

    def note_added(self, of_asset: Recording, ticker: str) -> SaveRecording:
        """Keep an asset's recording, with a market that it will not add again."""
        if ticker not in of_asset.added_tickers:
            of_asset.added_tickers.append(ticker)
        key = recording_key(of_asset)
        self._by_key[key] = of_asset
        return SaveRecording(key, of_asset.SerializeToString())

    def drop_unused(self, present: Iterable[Recording]) -> list[Command]:
        """End the recordings of the assets of which no market is recorded any more."""
        used = {(one.asset, one.owner_mark) for one in present}
        unused = [key for key, one in self._by_key.items() if (one.name, one.owner_mark) not in used]
        for key in unused:
            del self._by_key[key]
        return list(map(DropRecording, unused))

    def new_listings(self, listed: MarketsByAsset) -> list[tuple[Recording, ListedMarket]]:
        """Return each asset's recording with each of its markets that it has never added."""
        found = []
        for of_asset in self._by_key.values():
            added = set(of_asset.added_tickers)
            found += [(of_asset, one) for one in listed.get(of_asset.name, ()) if one.ticker not in added]
        return found


def recording_of_listing(of_asset: Recording, market: ListedMarket, others: Collection[Recording]) -> Recording | None:
    """Return the recording of an asset's new market; None if it has none of the wanted kinds.

    Args:
        others: the recordings of the asset's other markets. A back-fill that was cancelled for all is not begun again.
    """
    kinds = [kind for kind, _ in recorded_series(of_asset)]
    served = served_kinds(market.ticker, kinds, market.unserved)
    entry = market_recording(of_asset, market.ticker, served)
    if entry is None:
        return None
    starts = [since_by_series(one) for one in others]
    since = since_by_series(entry)
    for series, since_ns in since.items():
        is_cancelled = {own[series] for own in starts if series in own} == {0}
        since[series] = max(since_ns, market.listed_ns) if since_ns and not is_cancelled else 0
    set_series_since(entry, since)
    return entry
