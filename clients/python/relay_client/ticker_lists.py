"""Lists of tickers, and patterns such as ``*/USDT.BINANCE``, wherever a call takes a ticker."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Any, TypeVar, cast

from relay.errors import PeerError, SettingsError
from relay.model.kinds.registry import kind_word
from relay.model.ranges import Range
from relay.model.tickers import matches_pattern
from relay.protocol.codes import ErrorCode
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
    "accept_multiple_tickers",
    "expand_tickers",
    "expand_topics",
    "given_names",
    "is_list_or_pattern",
    "map_results",
]

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])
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


def map_results(found: T, change: Callable[[T], Flow[T]]) -> Flow[T]:
    """Apply a flow to one ticker's result, or to each result of a ``ByTicker``."""
    if not isinstance(found, ByTicker):
        return (yield from change(found))
    for ticker, result in found.items():
        found[ticker] = yield from change(result)
    return found


def is_list_or_pattern(tickers: object) -> bool:
    """Return whether an argument is a list or a pattern."""
    return (
        "*" in tickers if isinstance(tickers, str) else isinstance(tickers, Iterable) and not isinstance(tickers, bytes)
    )


def given_names(tickers: str | Iterable[str]) -> list[str]:
    """Return the names in an argument that is one name or a list of them."""
    given = [tickers] if isinstance(tickers, str) else items("tickers", tickers, code=ErrorCode.INVALID_TICKER)
    if not given:
        raise SettingsError("expected at least one ticker, got none", code=ErrorCode.INVALID_TICKER)
    return given


def expand_tickers(
    context: ClientContext,
    tickers: str | Iterable[str],
    *,
    kind: str | None = None,
    since_ns: int = 0,
    period_seconds: int | None = None,
    timeout_s: float | None,
) -> Flow[list[str]]:
    """Return the distinct tickers. A pattern matches the markets that trade or, with ``kind``, the stored ones.

    Raises:
        PeerError: UNKNOWN_SYMBOL; a pattern matches nothing.
    """
    found: list[str] = []
    for pattern in [checked_pattern(one) for one in given_names(tickers)]:
        if "*" not in pattern:
            matches = [pattern]
        elif kind is None:
            matches = yield from _listed_tickers(context, pattern, timeout_s)
        else:
            matches = yield from _stored_tickers(
                context, pattern, canonical_kind_name(kind), since_ns, period_seconds, timeout_s
            )
        if not matches:
            where = "trading market (see `relay symbols`)"
            if kind is not None:
                where = f"stored {kind_word(kind)} (see `relay data list`)"
            raise PeerError(f"expected {pattern} to match a ticker, found no {where}", code=ErrorCode.UNKNOWN_SYMBOL)
        found += matches
    return list(dict.fromkeys(found))


def expand_topics(
    context: ClientContext, topics: Any, *, is_stored: bool = False, timeout_s: float | None
) -> Flow[Any]:
    """Return topics with each pattern replaced by its tickers. The topic parser reports any other error."""
    if not is_list_or_pattern(topics):
        return topics
    found = []
    for topic in [topics] if isinstance(topics, str) else items("topics", topics, code=ErrorCode.INVALID_TOPIC):
        name, bar, rest = topic.partition("|") if isinstance(topic, str) else ("", "", "")
        if "*" in name:
            kind = (rest.partition(":")[0] or "tick") if is_stored else None
            tickers = yield from expand_tickers(context, name, kind=kind, timeout_s=timeout_s)
            found += [ticker + bar + rest for ticker in tickers]
        else:
            found.append(topic)
    return found


def accept_multiple_tickers(read: F) -> F:
    """Let a flow ``read(context, ticker, [kind or range], …)`` take several tickers, which all get the same range."""

    @wraps(read)
    def flow(context: ClientContext, tickers: Any, *rest: Any, **options: Any) -> Flow[Any]:
        if not is_list_or_pattern(tickers):
            return (yield from read(context, tickers, *rest, **options))
        start_ns = next((one.start_ns for one in rest if isinstance(one, Range)), 0)
        if "start" in options:
            span = {name: options[name] for name in ("start", "end", "last", "unit")}
            start_ns, end_ns = parse_range(**span, now_ns=time.time_ns())
            options |= {"start": start_ns, "end": end_ns, "last": None, "unit": "ns"}
        is_fetching = options.get("fetch") or "dry_run" in options
        stored = None if is_fetching else next((one for one in rest if isinstance(one, str)), "tick")
        names = yield from expand_tickers(
            context, tickers, kind=stored, since_ns=start_ns, timeout_s=options["timeout_s"]
        )
        found = ByTicker[Any]()
        unknown = dict[str, PeerError]()
        for name in names:
            with collect_unknown_ticker(name, unknown):
                found[name] = yield from read(context, name, *rest, **options)
        if not found:
            raise unknown[names[0]]
        warn_unknown(unknown)
        found.unknown = tuple(unknown)
        return found

    return cast("F", flow)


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
    wide = pattern if "." in pattern or pattern.endswith("*") else f"{pattern}.*"
    series: Sequence[Any] = yield from context.read(
        lambda tables: tables.inventory(wide, kind=kind, since_ns=since_ns), timeout_s=timeout_s
    )
    return [one.ticker for one in series if period_seconds is None or period_seconds % one.period_seconds == 0]
