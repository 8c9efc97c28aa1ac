"""How much must be stored and complete, so that a platform cannot pass by calling everything missing."""

from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series
from tests.upgrade.markets import exchange_of

FULL_MINUTES = 45
"""A shorter run has as many faults, which then take most of its time."""
_REHEARSAL_SHARE = 0.1
_REFETCHED_SHARE = 0.99
_FETCHED_SHARE = 0.5
"""A recording fetches the newest of these rows every 15 minutes, and an exchange takes minutes to publish them."""
_OTHER_SHARE = 0.7
_LATE_KINDS = ("funding", "openinterest", "mark", "index")


def check_floor(series: Series, claim: Claim, rows: int, minutes: int) -> None:
    least = _least_share(series, minutes)
    if claim.share < least or (least and not rows):
        detail = f"{rows} rows and {claim.share:.1%} complete, expected rows and {least:.0%}"
        series.differ("too little", claim.span.start_ns, detail)


def _least_share(series: Series, minutes: int) -> float:
    # Without its archive, Bybit serves only its most recent trades.
    if series.kind == "tick" and exchange_of(series.ticker) != "BYBIT":
        return _REFETCHED_SHARE
    if minutes < FULL_MINUTES:
        return 0 if series.kind in _LATE_KINDS else _REHEARSAL_SHARE
    return _FETCHED_SHARE if series.kind in (*_LATE_KINDS, "ohlc") else _OTHER_SHARE
