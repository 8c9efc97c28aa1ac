"""The requests behind ``client.fetches`` (spec 0007)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from relay.errors import PeerError, SettingsError
from relay.model.assets import is_asset_name
from relay.model.contracts import matches_market
from relay.protocol.codes import ErrorCode
from relay.protocol.fetches import FETCHES_AT_ONCE
from relay.protocol.v1.fetch_pb2 import FetchReply, FetchRequest
from relay_client.asset_markets import listed_tickers
from relay_client.common.arguments import checked_pattern, items, text
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext, unexpected_reply_error, wait_for_reply
from relay_client.stored.outcome import Request
from relay_client.values.fetch import Fetch

__all__ = ["FetchNames", "backfills_including", "cancel", "cancel_listed", "find", "select", "select_named"]

FetchNames = str | Fetch | Request | Iterable[str | Fetch | Request]
_ID = re.compile(r"[0-9a-f]{8}[0-9a-f-]{0,28}")


def find(context: ClientContext, *, owner_mark: str = "", timeout_s: float | None) -> Flow[list[Fetch]]:
    """Return the unfinished fetches: the running ones first, and the oldest first among equals."""
    context.session.check_usable()
    found: list[Fetch] = []
    while True:
        request = FetchRequest(owner_mark=owner_mark, after_id=found[-1].fetch_id if found else "")
        reply = yield from _send(context, request, timeout_s)
        found += map(Fetch.of, reply.fetches)
        if not (reply.has_more and reply.fetches):
            return sorted(found, key=lambda one: (one.state == "waiting", one.created_at))


def cancel(
    context: ClientContext, names: FetchNames, *, owner_mark: str = "", timeout_s: float | None
) -> Flow[list[Fetch]]:
    """Cancel the fetches with these names, and return them."""
    named = [names] if isinstance(names, str | Fetch | Request) else items("fetches", names)
    listed = yield from find(context, owner_mark=owner_mark, timeout_s=timeout_s)
    chosen = []
    for name in named:
        chosen += yield from select_named(context, listed, name, timeout_s=timeout_s)
    cancelled, refusals = yield from cancel_listed(context, chosen, owner_mark=owner_mark, timeout_s=timeout_s)
    if refusals:
        others = f"; the other {len(cancelled):,} were cancelled" if cancelled else ""
        raise PeerError("; ".join(refusals) + others, code=ErrorCode.REQUEST_CONFLICT)
    return cancelled


def cancel_listed(
    context: ClientContext, fetches: Iterable[Fetch], *, owner_mark: str = "", timeout_s: float | None
) -> Flow[tuple[list[Fetch], list[str]]]:
    """Return the fetches that were cancelled, and why others go on."""
    # The waiting ones go first, because they would take the slots that the running ones give up.
    ids = list(dict.fromkeys(one.fetch_id for one in sorted(fetches, key=lambda one: one.state != "waiting")))
    cancelled: list[Fetch] = []
    refusals: list[str] = []
    for start in range(0, len(ids), FETCHES_AT_ONCE):
        part = ids[start : start + FETCHES_AT_ONCE]
        request = FetchRequest(action=FetchRequest.CANCEL, owner_mark=owner_mark, fetch_ids=part)
        reply = yield from _send(context, request, timeout_s)
        cancelled += map(Fetch.of, reply.fetches)
        refusals += reply.refusals
    return cancelled, list(dict.fromkeys(refusals))


def select_named(
    context: ClientContext, listed: Sequence[Fetch], name: object, *, timeout_s: float | None
) -> Flow[list[Fetch]]:
    """Like :func:`select`, but the name may also be a listed asset."""
    is_id = isinstance(name, str) and _ID.fullmatch(name.strip().lower())
    if isinstance(name, str) and is_asset_name(name) and not is_id:
        tickers = yield from listed_tickers(context, name, timeout_s)
        if tickers:
            return [one for one in listed if one.end and one.name in tickers]
    return select(listed, name)


def select(listed: Sequence[Fetch], name: object) -> list[Fetch]:
    """Return the fetches that an id, a request, a ticker or a pattern stands for.

    Raises:
        SettingsError: the name is none of these, or begins the ids of several fetches.
    """
    if isinstance(name, Fetch):
        return _with_id(listed, name.fetch_id)
    if isinstance(name, Request):
        return _with_id(listed, name.request_id)
    word = text("fetch", name).strip()
    if _ID.fullmatch(word.lower()):
        return _with_id(listed, word.lower())
    try:
        pattern = checked_pattern(word)
    except SettingsError as error:
        expected = "expected a ticker, a pattern, an asset, or at least 8 characters of a fetch's id"
        raise SettingsError(f"{expected}, got {word[:80]!r}; `relay fetches list` shows the ids") from error
    # A market list and statistics have no range, and belong to no market.
    return [one for one in listed if one.end and (pattern in ("*", one.name) or matches_market(one.name, pattern))]


def backfills_including(listed: Sequence[Fetch], ticker: str) -> list[Fetch]:
    """Return the back-fills of the recordings whose pattern includes a market."""
    patterns = (one for one in listed if one.purpose == "backfill" and "*" in one.name)
    return [one for one in patterns if matches_market(ticker.strip().upper(), one.name)]


def _with_id(listed: Sequence[Fetch], start: str) -> list[Fetch]:
    found = [one for one in listed if one.fetch_id.startswith(start) or start in one.request_ids]
    if len(found) > 1:
        raise SettingsError(f"expected the id of one fetch, but {len(found)} begin with {start}; give the whole id")
    return found


def _send(context: ClientContext, request: FetchRequest, timeout_s: float | None) -> Flow[FetchReply]:
    try:
        answer = yield from wait_for_reply(context.ask(request, timeout_s), context.session)
    except PeerError as error:
        if error.code != ErrorCode.INVALID_ENVELOPE:
            raise
        reason = "listing and cancelling fetches needs a relay of 0.7.0 or later; upgrade it"
        raise PeerError(reason, code=ErrorCode.NOT_IMPLEMENTED) from error
    if not isinstance(answer, FetchReply):
        raise unexpected_reply_error(answer)
    return answer
