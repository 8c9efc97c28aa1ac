"""The validated arguments of a comparison of an asset's markets."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from relay.errors import PeerError, SettingsError
from relay.model.assets import checked_asset
from relay.model.exchanges import EXCHANGES
from relay.model.periods import HOUR_NS
from relay.model.research_arguments import checked_size
from relay.model.tickers import check_ticker_pattern, typed_ticker, upper_case
from relay.model.time_arguments import SpanLike, parse_span_ns

__all__ = ["AssetQuery", "parse_included"]

_DISTANCES_MAX = 8
_BASIS_POINTS_MAX = 5_000
_CORRECTIONS_MAX = 1_000


@dataclass(frozen=True, slots=True)
class AssetQuery:
    """What to compare. The attributes are the arguments of ``Client.across``.

    Attributes:
        allowed: patterns of the only markets that may be read.
    """

    asset: str
    quote: str = ""
    depth_bps: tuple[int, ...] = ()
    funding_period_ns: int = 8 * HOUR_NS
    clock: str = "exchange"
    include: Mapping[str, float] = field(default_factory=dict)
    exclude: tuple[str, ...] = ()
    allowed: tuple[str, ...] = ("*",)

    @classmethod
    def of(
        cls,
        asset: str,
        *,
        quote: str | None = None,
        depth_bps: int | Iterable[int] = (),
        funding_period: SpanLike = "8h",
        clock: str = "exchange",
        include: Mapping[str, object] | None = None,
        exclude: str | Iterable[str] = (),
    ) -> AssetQuery:
        """Validate a call's arguments, or raise ``SettingsError``."""
        if clock not in ("exchange", "receipt"):
            raise SettingsError(f"clock: expected 'exchange' or 'receipt', got {clock!a:.80}")
        return cls(
            asset=checked_asset(asset),
            quote="" if quote is None else checked_asset(quote, "quote"),
            depth_bps=_checked_distances(depth_bps),
            funding_period_ns=_checked_period_ns(funding_period),
            clock=clock,
            include=_checked_multipliers({} if include is None else include),
            exclude=_checked_patterns(exclude),
        )

    @classmethod
    def of_all_assets(cls, *, funding_period: SpanLike, exclude: str | Iterable[str]) -> AssetQuery:
        """Validate the arguments of a call that has no asset."""
        return cls("", funding_period_ns=_checked_period_ns(funding_period), exclude=_checked_patterns(exclude))

    @property
    def depth_columns(self) -> list[str]:
        """The names of the depths, the bids' and the asks' for each distance."""
        return [f"{side}_depth_{points}bp" for points in self.depth_bps for side in ("bid", "ask")]

    def is_allowed(self, ticker: str) -> bool:
        """Return whether a market may be read."""
        return any(fnmatchcase(ticker, pattern) for pattern in self.allowed)

    def is_excluded(self, ticker: str) -> bool:
        """Return whether the user has left a market out."""
        return ticker not in self.include and any(fnmatchcase(ticker, pattern) for pattern in self.exclude)


def parse_included(texts: Iterable[str]) -> dict[str, str]:
    """Read ``include`` as a command or a URL gives it: ``TICKER=COINS`` for each market."""
    included = {}
    for text in texts:
        ticker, equals, coins = text.partition("=")
        if not equals:
            raise SettingsError(f"include: expected TICKER=COINS, such as MATIC/USDT.BINANCE=1, got {text!a:.80}")
        included[ticker.strip()] = coins.strip()
    return included


def _listed(name: str, given: object, count_max: int) -> list[object]:
    items = list(given) if isinstance(given, Iterable) and not isinstance(given, str | bytes) else [given]
    if len(items) > count_max:
        raise SettingsError(f"{name}: expected at most {count_max:,} values, got {len(items):,}")
    return items


def _checked_distances(given: object) -> tuple[int, ...]:
    distances = set()
    for points in _listed("depth_bps", given, _DISTANCES_MAX):
        if type(points) is not int or not 1 <= points <= _BASIS_POINTS_MAX:
            raise SettingsError(
                f"depth_bps: expected whole basis points from 1 to {_BASIS_POINTS_MAX:,}, such as [10, 100], "
                f"got {points!a:.80}"
            )
        distances.add(points)
    return tuple(sorted(distances))


def _checked_multipliers(given: object) -> dict[str, float]:
    if not isinstance(given, Mapping):
        raise SettingsError(
            "include: expected tickers with the coins that each one's price is for, such as "
            f'{{"MATIC/USDT.BINANCE": 1}}, got {given!a:.80}'
        )
    tickers = _listed("include", given, _CORRECTIONS_MAX)
    return {typed_ticker(str(ticker)): float(checked_size("include", given[ticker])) for ticker in tickers}


def _checked_period_ns(given: SpanLike) -> int:
    return parse_span_ns(given, what="funding_period")


def _checked_patterns(given: object) -> tuple[str, ...]:
    return tuple(map(_checked_pattern, _listed("exclude", given, _CORRECTIONS_MAX)))


def _checked_pattern(given: object) -> str:
    try:
        text = upper_case(str(given))
        pattern = check_ticker_pattern(f"*.{text}" if text in EXCHANGES else text)
    except PeerError as error:
        raise SettingsError(f"exclude: {error}", code=error.code) from error
    return pattern if "." in pattern or pattern.endswith("*") else f"{pattern}.*"
