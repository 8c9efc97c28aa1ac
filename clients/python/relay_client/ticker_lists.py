"""Lists, patterns such as ``*/USDT.BINANCE`` and assets such as ``ADA``, wherever a call takes a ticker."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, TypeVar, cast

from relay.errors import PeerError, SettingsError
from relay.model.assets import checked_asset, is_asset_name
from relay.model.kinds.registry import kind_word
from relay.model.ranges import Range
from relay.model.tickers import matches_pattern, wide_pattern
from relay.protocol.codes import ErrorCode
from relay_client.asset_markets import choose_asset
from relay_client.common.arguments import canonical_kind_name, checked_pattern, items
from relay_client.common.flow import Flow
from relay_client.common.frames import Tabular
from relay_client.common.preview import Preview
from relay_client.common.times import parse_range
from relay_client.market_flows import collect_unknown_ticker, find_symbols, warn_unknown

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.connection.context import ClientContext

__all__ = [
    "ByTicker",
    "Tickers",
    "accept_multiple_tickers",
    "checked_name",
    "expand_assets",
    "expand_tickers",
    "expand_topics",
    "given_names",
    "is_only_of_asset",
    "map_results",
    "names_several",
]

T = TypeVar("T")
Tickers = str | Iterable[str]
"""A ticker, a pattern, an asset, or a list of them."""
_LOG = logging.getLogger(__name__)
_STATISTICS = "ticker24h"
"""The kind of the topics that begin with an exchange's name."""
_LISTED_MAX = 100_000


class ByTicker(dict[str, T], Tabular):
    """The results of several tickers. Ticks and records make one frame, indexed by ticker and time.

    Attributes:
        unknown: the tickers that were left out, because they are neither listed nor stored.
    """

    unknown: tuple[str, ...] = ()

    def to_arrow(self) -> pa.Table:
        """Return the rows of one ticker after the other."""
        import pyarrow as pa

        if not all(isinstance(one, Tabular) for one in self.values()):
            raise SettingsError("expected ticks or records for a table, got reports; read them one by one")
        return pa.concat_tables(cast("Tabular", one).to_arrow() for one in self.values())

    def _preview(self) -> Preview:
        caption = f"{len(self):,} tickers"
        if not self or not all(isinstance(one, Tabular) for one in self.values()):
            return Preview("\n".join([caption, *(f"{ticker}: {one!r}" for ticker, one in self.items())]), [])
        if partial := [ticker for ticker, one in self.items() if getattr(one, "missing", ())]:
            caption += f", missing time in {len(partial):,}, such as {partial[0]}"
        if any(getattr(one, "is_simulated", False) for one in self.values()):
            caption += ", simulated"
        return Preview.of(caption, self.to_arrow(), self._index())

    def _index(self) -> list[str]:
        return ["ticker", "time"]


def map_results[T](found: T, change: Callable[[T], Flow[T]]) -> Flow[T]:
    """Apply a flow to one ticker's result, or to each result of a ``ByTicker``."""
    if not isinstance(found, ByTicker):
        return (yield from change(found))
    for ticker, result in found.items():
        found[ticker] = yield from change(result)
    return found


def names_several(tickers: object) -> bool:
    """Return whether an argument is a list, a pattern or an asset."""
    if isinstance(tickers, str):
        return "*" in tickers or is_asset_name(tickers)
    return isinstance(tickers, Iterable) and not isinstance(tickers, bytes)


def given_names(tickers: str | Iterable[str]) -> list[str]:
    """Return the names in an argument that is one name or a list of them."""
    given = [tickers] if isinstance(tickers, str) else items("tickers", tickers, code=ErrorCode.INVALID_TICKER)
    if not given:
        raise SettingsError("expected at least one ticker, got none", code=ErrorCode.INVALID_TICKER)
    return given


def checked_name(name: object) -> str:
    """Return a ticker, a pattern or an asset in its unified form.

    Raises:
        SettingsError: INVALID_TICKER.
    """
    return checked_asset(name) if is_asset_name(name) else checked_pattern(name)


def expand_assets(context: ClientContext, tickers: Tickers, *, timeout_s: float | None) -> Flow[list[str]]:
    """Return tickers and patterns for a read that takes those. An asset becomes its stored markets, or else its listed.

    Raises:
        SettingsError: INVALID_TICKER; a name has none of the forms, or is no asset's.
    """
    found = []
    for name in [checked_name(one) for one in given_names(tickers)]:
        if not is_asset_name(name):
            found.append(wide_pattern(name))
        elif stored := (yield from _stored_markets_of(context, name, timeout_s)):
            found += stored
        else:
            found += yield from _listed_markets_of(context, name, "", timeout_s)
    return list(dict.fromkeys(found))


def expand_tickers(
    context: ClientContext,
    tickers: str | Iterable[str],
    *,
    kind: str | None = None,
    served: str = "",
    since_ns: int = 0,
    period_seconds: int | None = None,
    timeout_s: float | None,
) -> Flow[list[str]]:
    """Return the distinct tickers. A pattern or an asset means the markets that trade or, with ``kind``, stored ones.

    Args:
        served: without ``kind``, an asset means only its markets that have this kind.

    Raises:
        PeerError: UNKNOWN_SYMBOL; a pattern matches nothing, or an asset has no such market.
        SettingsError: INVALID_TICKER; a name has none of the forms, or is no asset's.
    """
    found: list[str] = []
    for pattern in [checked_name(one) for one in given_names(tickers)]:
        if is_asset_name(pattern):
            matches = yield from _tickers_of_asset(context, pattern, kind, served, since_ns, period_seconds, timeout_s)
        elif "*" not in pattern:
            matches = [pattern]
        elif kind is None:
            matches = yield from _listed_tickers(context, pattern, timeout_s)
        else:
            matches = yield from _stored_tickers(
                context, pattern, canonical_kind_name(kind), since_ns, period_seconds, timeout_s
            )
        if not matches:
            where = "trading market (see `relay symbols`)"
            if served and is_asset_name(pattern):
                where = f"trading market with {kind_word(served)} (see `relay symbols`)"
            if kind is not None:
                where = f"stored {kind_word(kind)} (see `relay data list`)"
            raise PeerError(f"expected {pattern} to match a ticker, found no {where}", code=ErrorCode.UNKNOWN_SYMBOL)
        found += matches
    return list(dict.fromkeys(found))


def expand_topics(
    context: ClientContext, topics: Any, *, is_stored: bool = False, timeout_s: float | None
) -> Flow[Any]:
    """Return topics with each pattern and asset replaced by its tickers. The topic parser reports any other error."""
    if not (isinstance(topics, str) or names_several(topics)):
        return topics
    found = []
    for topic in [topics] if isinstance(topics, str) else items("topics", topics, code=ErrorCode.INVALID_TOPIC):
        name, bar, rest = topic.partition("|") if isinstance(topic, str) else ("", "", "")
        kind = rest.partition(":")[0] or "tick"
        if "*" in name or (is_asset_name(name) and kind != _STATISTICS):
            stored = kind if is_stored else None
            tickers = yield from expand_tickers(context, name, kind=stored, served=kind, timeout_s=timeout_s)
            found += [ticker + bar + rest for ticker in tickers]
        else:
            found.append(topic)
    return found


def is_only_of_asset(ticker: str, given: Sequence[str]) -> bool:
    """Return whether a ticker is among some names only as a market of an asset, and so may lack a data kind."""
    return not any(matches_pattern(ticker, checked_pattern(name)) for name in given if not is_asset_name(name))


def accept_multiple_tickers[**P, T](
    read: Callable[Concatenate[ClientContext, str, P], Flow[T]],
) -> Callable[Concatenate[ClientContext, Tickers, P], Flow[T]]:
    """Let a flow ``read(context, ticker, [kind or range], …)`` take several tickers, which all get the same range."""

    @wraps(read)
    def flow(context: ClientContext, tickers: Any, *rest: Any, **options: Any) -> Flow[Any]:
        if not names_several(tickers):
            return (yield from read(context, tickers, *rest, **options))
        start_ns = next((one.start_ns for one in rest if isinstance(one, Range)), 0)
        if "start" in options:
            span = {name: options[name] for name in ("start", "end", "last", "unit")}
            start_ns, end_ns = parse_range(**span, now_ns=time.time_ns())
            options |= {"start": start_ns, "end": end_ns, "last": None, "unit": "ns"}
        is_fetching = options.get("fetch") or "dry_run" in options
        kind = next((one for one in rest if isinstance(one, str)), "tick")
        given = given_names(tickers)
        names = yield from expand_tickers(
            context,
            given,
            kind=None if is_fetching else kind,
            served=kind,
            since_ns=start_ns,
            timeout_s=options["timeout_s"],
        )
        found = ByTicker[Any]()
        unknown = dict[str, PeerError]()
        has_asset = any(map(is_asset_name, given))
        for name in names:
            with collect_unknown_ticker(name, unknown, is_optional=has_asset and is_only_of_asset(name, given)):
                found[name] = yield from read(context, name, *rest, **options)
        if not found:
            raise unknown[names[0]]
        warn_unknown(unknown)
        found.unknown = tuple(unknown)
        return found

    return cast("Callable[Concatenate[ClientContext, Tickers, P], Flow[T]]", flow)


def _tickers_of_asset(
    context: ClientContext,
    asset: str,
    kind: str | None,
    served: str,
    since_ns: int,
    period_seconds: int | None,
    timeout_s: float | None,
) -> Flow[list[str]]:
    if kind is None:
        return (yield from _listed_markets_of(context, asset, canonical_kind_name(served), timeout_s))
    markets = yield from _stored_markets_of(context, asset, timeout_s)
    if not markets:
        yield from _listed_markets_of(context, asset, "", timeout_s)
    found = []
    for base in sorted({ticker.partition("/")[0] for ticker in markets}):
        name = canonical_kind_name(kind)
        found += yield from _stored_tickers(context, f"{base}/*", name, since_ns, period_seconds, timeout_s)
    return [ticker for ticker in found if ticker in markets]


def _stored_markets_of(context: ClientContext, asset: str, timeout_s: float | None) -> Flow[list[str]]:
    from relay.tables.assets.names import tickers_of_asset

    return context.read(lambda tables: tickers_of_asset(tables, asset), timeout_s=timeout_s)


def _listed_markets_of(context: ClientContext, asset: str, kind: str, timeout_s: float | None) -> Flow[list[str]]:
    """Return an asset's traded markets that have a kind; all of them if ``kind`` is empty."""
    try:
        choice = yield from choose_asset(context, asset, ["", kind], timeout_s)
    except PeerError as error:
        if error.code not in (ErrorCode.UNKNOWN_SYMBOL, ErrorCode.UNKNOWN_EXCHANGE):
            raise
        # The name is most likely a ticker in the exchange's own form.
        raise SettingsError(
            f"expected a ticker such as BTC/USDT.BINANCE (BASE/QUOTE.EXCHANGE), a pattern or a listed asset, "
            f"got {asset!r}; `relay symbols {asset} --contracts` searches the markets",
            code=ErrorCode.INVALID_TICKER,
        ) from error
    for notice in choice.notices:
        _LOG.warning("markets of %s may be missing: %s", asset, notice)
    return sorted(ticker for ticker, kinds in choice.kinds[asset].items() if kind in kinds)


def _listed_tickers(context: ClientContext, pattern: str, timeout_s: float | None) -> Flow[list[str]]:
    _, dot, exchange = pattern.rpartition(".")
    markets = yield from find_symbols(
        context,
        ticker="",
        exchange=exchange if dot and "*" not in exchange else "",
        text="",
        refresh=False,
        contracts=":" in pattern,
        limit=_LISTED_MAX,
        timeout_s=timeout_s,
    )
    if markets.error is not None and not any(matches_pattern(one.ticker, pattern) for one in markets):
        raise markets.error
    return [one.ticker for one in markets if one.status == "ACTIVE" and matches_pattern(one.ticker, pattern)]


def _stored_tickers(
    context: ClientContext, pattern: str, kind: str, since_ns: int, period_seconds: int | None, timeout_s: float | None
) -> Flow[list[str]]:
    series: Sequence[Any] = yield from context.read(
        lambda tables: tables.inventory(wide_pattern(pattern), kind=kind, since_ns=since_ns), timeout_s=timeout_s
    )
    return [one.ticker for one in series if period_seconds is None or period_seconds % one.period_seconds == 0]
