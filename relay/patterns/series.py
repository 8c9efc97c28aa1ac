"""The series that a pattern can watch besides trades and bars. The matcher treats each as a separate ticker."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from fractions import Fraction
from typing import Any, NamedTuple

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import DERIVATIVE, QUOTE
from relay.model.scaled import decimals_needed, stored_number
from relay.protocol.topics import feed_name

__all__ = [
    "FUNDING_SPREAD",
    "SERIES",
    "SERIES_NAMES",
    "SERIES_TOPICS",
    "Series",
    "feeds_for_source",
    "series_name",
    "source_tickers",
    "split_series",
    "spread_name",
    "spread_period_ms",
    "unsupported_series_reason",
]

FUNDING_SPREAD = "funding_spread"
"""The only series that compares several tickers. Its source's name is ``TICKER|funding_spread|PERIOD_MS|OTHER|…``."""

_Value = tuple[int, int] | None
_RATIO_DECIMALS = 18
_BASIS_DECIMALS = 6


class Series(NamedTuple):
    """A numeric series, such as the mid price, that is computed from the messages of one data kind.

    ``value`` returns a message's value as units and decimals, or None if the message has none.

    Attributes:
        is_slow: the series rarely crosses a level, so a crossing during a gap still fires after the gap.
    """

    kind: Kind
    value: Callable[[Any], _Value]
    is_slow: bool = False


def _quote_series(value: Callable[[int, int, int], _Value]) -> Series:
    def read(quote: Any) -> _Value:
        is_two_sided = quote.bid_amount and quote.ask_amount and quote.bid_price + quote.ask_price > 0
        return value(quote.bid_price, quote.ask_price, quote.price_decimals) if is_two_sided else None

    return Series(QUOTE, read)


def _derivative_series(name: str, *, is_slow: bool = False) -> Series:
    def read(state: Any) -> _Value:
        try:
            number = stored_number(getattr(state, name))
        except ValueError:
            return None
        decimals = decimals_needed((number,))
        return int(Fraction(number) * 10**decimals), decimals

    return Series(DERIVATIVE, read, is_slow)


def _basis_bps(state: Any) -> _Value:
    try:
        mark = Fraction(stored_number(state.mark_price))
        index = Fraction(stored_number(state.index_price))
    except ValueError:
        return None
    if mark <= 0 or index <= 0:
        return None
    return (mark - index) * 10_000 * 10**_BASIS_DECIMALS // index, _BASIS_DECIMALS


SERIES: Mapping[str, Series] = {
    "mid": _quote_series(lambda bid, ask, decimals: (5 * (bid + ask), decimals + 1)),
    "spread": _quote_series(lambda bid, ask, decimals: (ask - bid, decimals)),
    "spread_bps": _quote_series(
        lambda bid, ask, _: ((ask - bid) * 20_000 * 10**_RATIO_DECIMALS // (bid + ask), _RATIO_DECIMALS)
    ),
    **{name: _derivative_series(name) for name in ("mark_price", "index_price")},
    "basis_bps": Series(DERIVATIVE, _basis_bps, is_slow=True),
    **{name: _derivative_series(name, is_slow=True) for name in ("funding_rate", "open_interest")},
}
SERIES_NAMES = (*SERIES, FUNDING_SPREAD)
SERIES_TOPICS = tuple(dict.fromkeys(one.kind.log_topic for one in SERIES.values()))


def series_name(ticker: str, series: str) -> str:
    """Return the name under which the matcher knows a ticker's series."""
    return f"{ticker}|{series}"


def spread_name(tickers: Iterable[str], period_ms: int) -> str:
    """Return the name under which the matcher knows the funding spread of some tickers."""
    first, *others = sorted(tickers)
    return "|".join([first, FUNDING_SPREAD, str(period_ms), *others])


def spread_period_ms(name: str) -> int:
    """Return the time that the rates of a funding spread are converted to."""
    return int(name.split("|")[2])


def split_series(name: str) -> tuple[str, str]:
    """Return the first ticker and the series of a source's name; the series is empty for trades and bars."""
    ticker, _, rest = name.partition("|")
    return ticker, rest.partition("|")[0]


def source_tickers(name: str) -> list[str]:
    """Return all tickers whose messages a source needs."""
    parts = name.split("|")
    return [parts[0], *parts[3:]]


def unsupported_series_reason(name: str) -> str:
    """Return why a source can never have a value, or empty text."""
    series = split_series(name)[1]
    for ticker in source_tickers(name):
        if series in ("funding_rate", FUNDING_SPREAD) and "-" in ticker.partition(":")[2]:
            return f"expected a perpetual for {series}, got {ticker}, which expires and has no funding"
    return ""


def feeds_for_source(name: str) -> list[str]:
    """Return the feeds that a source needs."""
    ticker, series = split_series(name)
    if series == FUNDING_SPREAD:
        return [feed_name(one, DERIVATIVE.name) for one in source_tickers(name)]
    return [feed_name(ticker, SERIES[series].kind.name) if series else ticker]
