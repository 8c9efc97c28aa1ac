"""The list of standing recordings, and the feeds and bars that follow from it (spec 0031). No I/O."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from itertools import accumulate, product

from relay.access.table import Caller, Role
from relay.errors import PeerError
from relay.manager.engine.commands import Command, DropRecording, SaveRecording
from relay.manager.engine.quotas import Quotas
from relay.manager.engine.requests import ADD_EXCHANGE
from relay.manager.feeds.engine.feed_shares import is_limited_to_share, is_within_share
from relay.manager.recordings.engine.asset_recordings import (
    AssetRecordings,
    MarketsByAsset,
    is_of_whole_asset,
    recording_of_listing,
)
from relay.manager.recordings.engine.extension import carry_over_state, extended, recording_key
from relay.model.contracts import matches_market
from relay.model.kinds.feeds import unserved_text
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import (
    BARS,
    FROM_SETTINGS,
    checked_recording,
    has_fetched_series,
    live_kinds,
)
from relay.protocol.topics import feed_name, split_feed
from relay.protocol.v1.recording_pb2 import Recording

__all__ = ["ActiveMarkets", "EndedMarkets", "RecordingEntry", "RecordingList"]

ActiveMarkets = Mapping[str, Mapping[str, str]]
"""By ticker, the kinds that the exchange does not serve for a market, each with the reason."""
EndedMarkets = Mapping[str, int]
"""By ticker, when a market was found halted or delisted."""

ENTRIES_MAX = 10_000
_PATTERNS_MAX = 200
"""The most pattern recordings. Each is matched against every listed market."""
_TICKER_BYTES_MAX = 650_000
"""The most bytes of one recording's tickers, so that its state fits into one reply. That is about 30,000 markets."""
_FIELD_BYTES = 3


@dataclass(slots=True)
class RecordingEntry:
    """A recording with the tickers that it stands for now.

    Attributes:
        owner: None without keys, and for an entry of the settings.
        problem: why it has no tickers, or not all that match.
        unserved: the tickers and kinds that a pattern skips.
        feeds: the names of its live feeds.
        ended: its markets that are no longer traded, each with the time at which that was noticed.
        is_restored: it was read from the manager's state, and has not been added again since.
    """

    recording: Recording
    owner: Caller | None = None
    tickers: list[str] = field(default_factory=list)
    problem: str = ""
    unserved: frozenset[tuple[str, str]] = frozenset()
    feeds: frozenset[str] = frozenset()
    ended: Mapping[str, int] = field(default_factory=dict)
    is_restored: bool = False

    @property
    def key(self) -> str:
        return recording_key(self.recording)

    def saved(self) -> SaveRecording:
        """Return the command that stores it."""
        return SaveRecording(self.key, self.recording.SerializeToString())

    def kinds_of(self, ticker: str) -> list[str]:
        """Return the kinds that are recorded of one of its tickers."""
        return [kind for kind in self.recording.kinds if (ticker, kind) not in self.unserved]

    def periods_of(self, ticker: str) -> list[int]:
        """Return the periods of the bars that are fetched for one of its tickers."""
        return [] if (ticker, BARS) in self.unserved else list(self.recording.periods)


class RecordingList:
    """Entries by owner and name. Call :meth:`resolve` after a change.

    Args:
        exchanges: the known exchanges, to which ingestors' offers add.
        running: the feeds that ran before a restart. A pattern keeps those that it matches until the market list is
            read, so that unreadable tables stop no feed.
    """

    def __init__(
        self, stored: Iterable[Recording], *, exchanges: set[str], quotas: Quotas, running: Iterable[str] = ()
    ) -> None:
        self._running = frozenset(map(split_feed, running))
        self._exchanges = exchanges
        self._quotas = quotas
        recordings = list(stored)
        self.assets = AssetRecordings(filter(is_of_whole_asset, recordings))
        self.entries = {
            recording_key(one): RecordingEntry(one, is_restored=True)
            for one in recordings
            if not is_of_whole_asset(one)
        }
        self.feeds: frozenset[str] = frozenset()
        self.standby_feeds: frozenset[str] = frozenset()

    def configure(self, wanted: Iterable[Recording], *, now_ns: int) -> list[Command]:
        """Make the entries of the settings equal to ``wanted``. One that was there before keeps its start."""
        before = {key: self.entries.pop(key) for key, one in list(self.entries.items()) if _is_configured(one)}
        for recording in wanted:
            entry = self._merge_with_existing(checked_recording(recording, now_ns=now_ns))
            if entry.key in before:
                carry_over_state(entry.recording, before[entry.key].recording)
            self.entries[entry.key] = entry
        changed = [
            entry
            for key, entry in self.entries.items()
            if _is_configured(entry) and (key not in before or before[key].recording != entry.recording)
        ]
        return [*map(DropRecording, sorted(before.keys() - self.entries.keys())), *map(RecordingEntry.saved, changed)]

    def add(
        self, recording: Recording, *, now_ns: int, of_asset: Recording | None = None
    ) -> tuple[RecordingEntry, list[Command]]:
        """Add an entry, or extend the owner's entry of that name.

        Args:
            of_asset: the recording of the asset that it is a market of.

        Raises:
            PeerError: a field is wrong, the exchange is unknown, or the list is full.
        """
        new = checked_recording(recording, now_ns=now_ns)
        if new.owner_mark == FROM_SETTINGS:
            raise PeerError(f"the owner {FROM_SETTINGS} is reserved; leave owner_mark empty")
        if not self.exchanges_of(new.name):
            raise PeerError(
                f"{new.name}: expected an exchange of {', '.join(sorted(self._exchanges))}; {ADD_EXCHANGE}",
                code=ErrorCode.UNKNOWN_EXCHANGE,
            )
        if of_asset is None:
            entry = self._put(new)
            return entry, [entry.saved()]
        if "*" in new.name:
            raise PeerError(f"expected a ticker as a market of an asset, got the pattern {new.name}")
        of_asset = self.assets.extended_by(of_asset, new, now_ns=now_ns)
        new.asset = of_asset.name
        known = self.entries.get(recording_key(new))
        entry = self._put(new)
        commands: list[Command] = [entry.saved(), self.assets.note_added(of_asset, new.name)]
        if known is not None and known.recording.asset not in ("", new.asset):
            commands += self._drop_unused_assets()
        return entry, commands

    def add_new_listings(self, listed: MarketsByAsset, *, now_ns: int) -> tuple[list[RecordingEntry], list[Command]]:
        """Add the markets that recorded assets have gained, as far as their owners may record them."""
        entries = []
        commands: list[Command] = []
        members = defaultdict(list)
        for known in self.entries.values():
            members[known.recording.asset, known.recording.owner_mark].append(known.recording)
        for of_asset, market in self.assets.new_listings(listed):
            if not self._may_record(of_asset.owner_mark, market.ticker):
                continue
            wanted = recording_of_listing(of_asset, market, members[of_asset.name, of_asset.owner_mark])
            if wanted is None:
                continue
            # The list may be full, or the stated listing time still ahead. The next call tries again.
            with suppress(PeerError):
                new = checked_recording(wanted, now_ns=now_ns)
                new.asset = of_asset.name
                entries.append(self._put(new))
                commands += [entries[-1].saved(), self.assets.note_added(of_asset, new.name)]
        return entries, commands

    def remove(self, name: str, owner_mark: str) -> tuple[list[RecordingEntry], list[Command]]:
        """Remove the entries of a name; of every owner if ``owner_mark`` is empty.

        Raises:
            PeerError: only the settings have such an entry.
        """
        found = self.find(name, owner_mark) if name else []
        removed = [self.entries.pop(entry.key) for entry in found if not _is_configured(entry)]
        if found and not removed:
            raise PeerError(f"{name} is in the setting recordings; remove it there, and restart")
        return removed, [*(DropRecording(entry.key) for entry in removed), *self._drop_unused_assets()]

    def find(self, name: str, owner_mark: str) -> list[RecordingEntry]:
        """Return entries ascending by name; an empty argument matches all."""
        entries = (self.entries[key] for key in sorted(self.entries))
        return [e for e in entries if name in ("", e.recording.name) and owner_mark in ("", e.recording.owner_mark)]

    def feeds_with_owners(self) -> Iterator[tuple[str, str]]:
        """Yield each recorded feed, with the id tag of the recording's owner."""
        for entry in self.entries.values():
            for feed in entry.feeds:
                yield feed, entry.recording.owner_mark

    def exchanges_of(self, name: str) -> list[str]:
        """Return the known exchanges that a ticker or pattern can match."""
        _, dot, exchange = name.rpartition(".")
        return [known for known in self._exchanges if fnmatchcase(known, exchange if dot else "*")]

    def resolve(self, markets: ActiveMarkets | None, ended: EndedMarkets, added: Sequence[RecordingEntry] = ()) -> None:
        """Match each recording against the active and the ended markets. ``markets`` is None until the list is read.

        Args:
            added: the only entries that have changed. Without an owner they have no limit, and so affect no other.
        """
        if added and not any(entry.recording.owner_mark for entry in added):
            self._resolve_entries(added, markets, ended)
            self.feeds = self.feeds.union(*(entry.feeds for entry in added))
            self.standby_feeds = self.standby_feeds.union(*(entry.feeds for entry in added if entry.recording.standby))
            return
        self._resolve_entries(self.entries.values(), markets, ended)
        self.feeds = frozenset(feed for entry in self.entries.values() for feed in entry.feeds)
        with_standby = [entry for entry in self.entries.values() if entry.recording.standby]
        self.standby_feeds = frozenset(feed for entry in with_standby for feed in entry.feeds)

    def _resolve_entries(
        self, entries: Collection[RecordingEntry], markets: ActiveMarkets | None, ended: EndedMarkets
    ) -> None:
        live: defaultdict[str, set[str]] = defaultdict(set)
        former = self._quotas.removed_user_marks
        owners = {mark: self._quotas.user_by_mark(mark) for mark in {e.recording.owner_mark for e in entries}}
        # The oldest entries come first, so that a new one cannot push a running one over its owner's limit.
        for entry in sorted(entries, key=lambda one: (one.recording.added_at, one.key)):
            mark = entry.recording.owner_mark
            entry.owner = owners[mark]
            matching, refusal = self._match_tickers(entry, markets)
            entry.ended = {} if mark in former else _ended_markets(entry, ended)
            if mark in former:
                entry.tickers = []
                entry.problem = "its owner was removed; add it again with another key"
            elif not matching:
                entry.tickers = []
                entry.problem = refusal or "no active market matches"
            else:
                entry.tickers, entry.problem = _permitted_tickers(entry, matching, live[mark])
                entry.problem = entry.problem or refusal
                live[mark].update(entry.tickers if live_kinds(entry.recording) else ())
            entry.feeds = _feeds_of(entry)

    def _match_tickers(self, entry: RecordingEntry, markets: ActiveMarkets | None) -> tuple[list[str], str]:
        """Set ``entry.unserved``; return the tickers that its name stands for, and why any may be left out."""
        name = entry.recording.name
        if "*" not in name:
            return [name], ""
        if markets is not None:
            return _skip_unserved(entry, [one for one in markets if matches_market(one, name)], markets)
        kinds = entry.recording.kinds
        tickers = sorted({ticker for ticker, kind in self._running if kind in kinds and matches_market(ticker, name)})
        entry.unserved = frozenset(product(tickers, [*kinds, BARS])) - self._running
        return tickers, "waiting for the list of markets"

    def _put(self, new: Recording) -> RecordingEntry:
        if recording_key(new) not in self.entries:
            self._check_recording_limits(new)
        entry = self._merge_with_existing(new)
        self.entries[entry.key] = entry
        return entry

    def _drop_unused_assets(self) -> list[Command]:
        return self.assets.drop_unused(entry.recording for entry in self.entries.values()) if self.assets else []

    def _may_record(self, owner_mark: str, ticker: str) -> bool:
        if owner_mark in self._quotas.removed_user_marks or not self.exchanges_of(ticker):
            return False
        owner = self._quotas.user_by_mark(owner_mark)
        return owner is None or owner.may_use(ticker)

    def _merge_with_existing(self, new: Recording) -> RecordingEntry:
        known = self.entries.get(recording_key(new))
        return RecordingEntry(new if known is None else extended(known.recording, new))

    def _check_recording_limits(self, new: Recording) -> None:
        recordings = [entry.recording for entry in self.entries.values()]
        patterns = [one for one in recordings if "*" in one.name] if "*" in new.name else []
        if len(recordings) >= ENTRIES_MAX or len(patterns) >= _PATTERNS_MAX:
            raise PeerError(
                f"expected at most {ENTRIES_MAX} recordings, {_PATTERNS_MAX} of them patterns; remove or combine some",
                code=ErrorCode.QUOTA,
            )
        if not is_limited_to_share(self._quotas.table, new.owner_mark):
            return
        for what, present, room in (("recordings", recordings, ENTRIES_MAX), ("patterns", patterns, _PATTERNS_MAX)):
            held = sum(one.owner_mark == new.owner_mark for one in present)
            if not is_within_share(held, free=room - len(present)):
                raise PeerError(
                    f"you have {held} of the server's {room} {what}, and the rest is kept for other users; "
                    "remove or combine some",
                    code=ErrorCode.QUOTA,
                )


def _feeds_of(entry: RecordingEntry) -> frozenset[str]:
    places = product(entry.tickers, live_kinds(entry.recording))
    return frozenset(feed_name(*place) for place in places if place not in entry.unserved)


def _skip_unserved(entry: RecordingEntry, matching: list[str], markets: ActiveMarkets) -> tuple[list[str], str]:
    """Set ``entry.unserved``.

    Return the markets that serve any wanted kind, and a reason if no market serves a kind.
    """
    wanted = [*entry.recording.kinds, *([BARS] if entry.recording.periods else [])]
    entry.unserved = frozenset((ticker, kind) for ticker in matching for kind in markets[ticker] if kind in wanted)
    served = [ticker for ticker in matching if any(kind not in markets[ticker] for kind in wanted)]
    for kind in wanted:
        if matching and all(kind in markets[ticker] for ticker in matching):
            first = min(matching)
            reason = unserved_text(first, kind, markets[first][kind])
            return served, reason if served else f"no matching market is served; {reason}"
    return served, ""


def _lacking_roles(owner: Caller, recording: Recording) -> list[Role]:
    needed = []
    if live_kinds(recording):
        needed.append(Role.SUBSCRIBE)
    if has_fetched_series(recording):
        needed.append(Role.SUBMIT)
    return [role for role in needed if role not in owner.user.roles]


def _ended_markets(entry: RecordingEntry, ended: EndedMarkets) -> dict[str, int]:
    """Return the ended markets of an entry that may have traded in its time."""
    recording = entry.recording
    owner = entry.owner
    if owner is not None and _lacking_roles(owner, recording):
        return {}
    if "*" not in recording.name:
        matching = [recording.name] if recording.name in ended else []
    else:
        start_ns = min(recording.since or recording.added_at, recording.added_at)
        matching = [one for one in ended if ended[one] > start_ns and matches_market(one, recording.name)]
    allowed = [ticker for ticker in matching if owner is None or owner.may_use(ticker)]
    return {ticker: ended[ticker] for ticker in _fitting_tickers(allowed)}


def _permitted_tickers(entry: RecordingEntry, matching: list[str], live: Collection[str]) -> tuple[list[str], str]:
    """Return the tickers that an entry's owner may record beside those in ``live``, and why any are left out."""
    owner = entry.owner
    recording = entry.recording
    if owner is not None:
        if lacking := _lacking_roles(owner, recording):
            return [], f"its owner lacks the role {lacking[0]}"
        if not (matching := [ticker for ticker in matching if owner.may_use(ticker)]):
            return [], str(owner.outside_ticker_list_error(recording.name))
        room = max(0, owner.user.limits.live_tickers - len(live)) if live_kinds(recording) else len(matching)
        if left := set([ticker for ticker in matching if ticker not in live][room:]):
            error = owner.over_limit_error("live_tickers", f"{len(left)} tickers are left out, from {min(left)} on")
            return _fitting_tickers([ticker for ticker in matching if ticker not in left]), str(error)
    fitting = _fitting_tickers(matching)
    if len(fitting) < len(matching):
        return fitting, f"{len(matching)} markets match, and only {len(fitting)} are recorded; split it"
    return matching, ""


def _fitting_tickers(tickers: list[str]) -> list[str]:
    sizes = list(accumulate(len(ticker.encode()) + _FIELD_BYTES for ticker in tickers))
    return tickers[: bisect_right(sizes, _TICKER_BYTES_MAX)]


def _is_configured(entry: RecordingEntry) -> bool:
    return entry.recording.owner_mark == FROM_SETTINGS
