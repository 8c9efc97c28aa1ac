"""The calls of ``client.recordings``, which take tickers, patterns, assets and lists of them."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from fnmatch import fnmatchcase

from relay.errors import PeerError, SettingsError
from relay.model.assets import checked_asset, is_asset_name
from relay.model.tickers import matches_pattern
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import checked_recording
from relay.protocol.v1 import recording_pb2
from relay_client.asset_markets import listed_tickers
from relay_client.common.arguments import checked_pattern
from relay_client.common.flow import Flow
from relay_client.common.times import TimeLike
from relay_client.connection.context import ClientContext
from relay_client.market_flows import check_tickers, find_symbols
from relay_client.recordings.assets import add_assets
from relay_client.recordings.quality import read_qualities
from relay_client.recordings.requests import Names, Periods, find, send_addition, send_removal, wanted_series
from relay_client.ticker_lists import ByTicker, checked_name, expand_tickers, given_names
from relay_client.values.recording import Recording

__all__ = ["add", "completeness", "find_named", "names_to_remove", "preview", "remove"]

_LOG = logging.getLogger(__name__)


def add(
    context: ClientContext,
    names: Names,
    *,
    kinds: Names,
    bars: Periods,
    since: TimeLike | None,
    standby: bool,
    notify_user: str | None,
    timeout_s: float | None,
) -> Flow[Recording | ByTicker[Recording]]:
    """Add recordings, after checking that every name stands for a listed market."""
    context.session.check_usable()
    given = given_names(names)
    wanted = wanted_series(context, kinds=kinds, bars=bars, since=since, standby=standby, notify_user=notify_user)
    entries = []
    for name in given:
        if not is_asset_name(name):
            entry = yield from _checked_entry(context, name, wanted, timeout_s=timeout_s)
            entries.append(entry)
    if isinstance(names, str) and entries:
        return (yield from send_addition(context, entries[0], timeout_s))
    of_assets = yield from add_assets(context, list(filter(is_asset_name, given)), wanted, timeout_s=timeout_s)
    for notice in of_assets.notices:
        _LOG.warning("%s", notice)
    added = ByTicker({one.name: one for own in of_assets.by_asset.values() for one in own})
    for entry in entries:
        added[entry.name] = yield from send_addition(context, entry, timeout_s)
    return added


def _checked_entry(
    context: ClientContext, name: str, wanted: recording_pb2.Recording, *, timeout_s: float | None
) -> Flow[recording_pb2.Recording]:
    """Return the recording of a ticker or a pattern, if that names a listed market."""
    entry = recording_pb2.Recording(name=checked_pattern(name))
    entry.MergeFrom(wanted)
    try:
        entry = checked_recording(entry, now_ns=time.time_ns())
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error
    yield from _check_listed(context, entry, timeout_s)
    return entry


def preview(
    context: ClientContext, name: str, wanted: recording_pb2.Recording, *, timeout_s: float | None
) -> Flow[Recording]:
    """Check a recording as :func:`add` does, and return it with the markets that it would match. Nothing is added."""
    entry = yield from _checked_entry(context, name, wanted, timeout_s=timeout_s)
    tickers = yield from expand_tickers(context, entry.name, timeout_s=timeout_s)
    return Recording.of(recording_pb2.RecordingState(recording=entry, tickers=tickers))


def remove(context: ClientContext, names: Names, *, timeout_s: float | None) -> Flow[bool]:
    """Remove recordings; return whether there was any."""
    context.session.check_usable()
    named = yield from names_to_remove(context, given_names(names), timeout_s=timeout_s)
    has_removed = False
    for name in dict.fromkeys(one for own in named.values() for one in own):
        has_removed |= yield from send_removal(context, name, timeout_s)
    return has_removed


def names_to_remove(
    context: ClientContext, names: Sequence[str], *, timeout_s: float | None
) -> Flow[dict[str, list[str]]]:
    """Return the recordings that each name would remove. A pattern that was added as such stands only for itself."""
    checked = {name: checked_name(name) for name in names}
    listed: list[Recording] = []
    if any(is_asset_name(one) or "*" in one for one in checked.values()):
        listed = yield from find(context, timeout_s=timeout_s)
    removable = [entry for entry in listed if not entry.is_from_settings]
    found = {}
    for name, one in checked.items():
        is_several = is_asset_name(one) or ("*" in one and all(entry.name != one for entry in listed))
        if is_several:
            entries = yield from _select(context, removable, one, timeout_s=timeout_s)
            found[name] = list(dict.fromkeys(entry.name for entry in entries))
        else:
            found[name] = [one]
    return found


def find_named(context: ClientContext, names: Names | None, *, timeout_s: float | None) -> Flow[list[Recording]]:
    """Return the recordings that some names stand for, or all."""
    given = None if names is None else given_names(names)
    listed = yield from find(context, timeout_s=timeout_s)
    if given is None:
        return listed
    chosen: set[str] = set()
    for name in given:
        entries = yield from _select(context, listed, name, timeout_s=timeout_s)
        chosen.update(entry.name for entry in entries)
    return [entry for entry in listed if entry.name in chosen]


def _select(
    context: ClientContext, listed: Sequence[Recording], name: str, *, timeout_s: float | None
) -> Flow[list[Recording]]:
    """Return the recordings whose names a ticker or a pattern matches, or those of an asset's single markets."""
    if not is_asset_name(name):
        pattern = checked_pattern(name)
        return [entry for entry in listed if matches_pattern(entry.name, pattern)]
    asset = checked_asset(name)
    tickers: set[str] = set()
    if any(not entry.asset and "*" not in entry.name for entry in listed):
        tickers = yield from listed_tickers(context, asset, timeout_s)
    return [entry for entry in listed if entry.asset == asset or entry.name in tickers]


def completeness(context: ClientContext, entry: Recording, *, timeout_s: float | None) -> Flow[dict[str, float | None]]:
    """Return the share of a recording's time that is known to be stored, for each kind and period."""
    if not isinstance(entry, Recording):
        raise SettingsError(f"expected a Recording of recordings.list(), got {type(entry).__name__}")
    [found] = yield from read_qualities(context, [[entry]], graded=(), timeout_s=timeout_s)
    return dict(found.completeness)


def _check_listed(context: ClientContext, entry: recording_pb2.Recording, timeout_s: float | None) -> Flow[None]:
    name = entry.name
    if "*" not in name:
        kinds = [*entry.kinds, "ohlc"] if entry.periods else list(entry.kinds)
        yield from check_tickers(context, [name], kinds={name: kinds}, timeout_s=timeout_s)
        return
    _, dot, exchange = name.rpartition(".")
    if dot and "*" not in exchange:
        # Search by the pattern's longest part without a wildcard, because a reply holds at most 10,000 markets.
        part = max(name.removesuffix(f".{exchange}").split("*"), key=len)
        markets = yield from find_symbols(
            context,
            ticker="",
            exchange=exchange,
            text=part,
            refresh=False,
            contracts=":" in name,
            limit=10_000,
            timeout_s=timeout_s,
        )
        if not any(fnmatchcase(market.ticker, name) for market in markets):
            hint = "" if ":" in name else f"; a pattern for contracts has a colon, as in '*:*.{exchange}'"
            raise markets.error or PeerError(
                f"no market matches {name}; look the tickers up with symbols() or `relay symbols`{hint}",
                code=ErrorCode.UNKNOWN_SYMBOL,
            )
