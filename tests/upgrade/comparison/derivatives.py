"""Compares derivative tickers. The exchanges send a contract's state once a second, at no fixed moment."""

from collections import Counter
from decimal import Decimal
from functools import cache, partial

from ingestors.simulation.contract_state import mark_price, next_funding_ns, open_interest, predicted_funding_rate
from relay.model.periods import MILLISECOND_NS, SECOND_NS
from relay.model.ranges import Range
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series
from tests.upgrade.comparison.truth import Truth

UNKNOWN = "a derivative ticker has a null for a value that its connection has not brought yet (docs/contracts.md)"
POLLED = "Binance's open interest is that of a poll, up to three minutes old (docs/contracts.md)"
NOT_SENT = "a second has no derivative ticker, because the simulated exchanges got no CPU and sent none"
_POLL_AGE_SECONDS_MAX = 180
_VALUES = ("mark_price", "index_price", "funding_rate", "funding_time_ns", "open_interest")


def compare_derivatives(series: Series, stored: list[dict], truth: Truth, claim: Claim, *, stalls: Claim) -> None:
    """``stalls`` is complete wherever the exchanges have run."""
    states = cache(partial(_true_values, truth))
    interest = cache(lambda second: Decimal(open_interest(truth.market, second * SECOND_NS)))
    earlier_ns = 0
    latest_ns = 0
    for row in sorted(stored, key=lambda row: (row["time_ns"], row["number"])):
        series.count(1)
        time_ns = row["time_ns"]
        if time_ns > latest_ns:
            earlier_ns = latest_ns
            latest_ns = time_ns
        wrong = [name for name in _VALUES if row[name] is not None and row[name] not in states(time_ns)[name]]
        # OKX sends the values on four channels, so the others' values are still those of the message before.
        if truth.exchange == "OKX" and earlier_ns:
            wrong = [name for name in wrong if row[name] not in states(earlier_ns)[name]]
        if truth.exchange == "BINANCE" and wrong == ["open_interest"]:
            second = time_ns // SECOND_NS
            if row["open_interest"] in map(interest, range(second, second - _POLL_AGE_SECONDS_MAX - 1, -1)):
                series.exempt(POLLED)
                wrong = []
        if wrong:
            series.differ("altered", time_ns, f"{wrong} of {row}, true {states(time_ns)}")
        if any(row[name] is None for name in _VALUES):
            series.exempt(UNKNOWN)
    _check_single(series, stored)
    # Binance's stand-in reads the clock for its timestamp just before the reading that makes a second due.
    seconds = {(row["time_ns"] + ahead_ns) // SECOND_NS for row in stored for ahead_ns in (0, 10 * MILLISECOND_NS)}
    _check_seconds(series, seconds, claim, stalls)


def _true_values(truth: Truth, time_ns: int) -> dict[str, set]:
    """Return each value that held within a millisecond, which is all that a message says of its time."""
    market = truth.market
    edges_ns = time_ns, time_ns + MILLISECOND_NS - 1
    prices = {truth.price(trade.price_units) for trade in truth.trades(Range(time_ns, time_ns + MILLISECOND_NS))}
    prices.add(Decimal(mark_price(market, time_ns)))
    return {
        "mark_price": prices,
        "index_price": prices,
        "funding_rate": {Decimal(predicted_funding_rate(market, edge_ns)) for edge_ns in edges_ns},
        "funding_time_ns": {next_funding_ns(market, time_ns)},
        "open_interest": {Decimal(open_interest(market, time_ns))},
    }


def _check_single(series: Series, stored: list[dict]) -> None:
    for state, count in Counter((row["time_ns"], *(row[name] for name in _VALUES)) for row in stored).items():
        if count > 1:
            series.differ("doubled", state[0], state)


def _check_seconds(series: Series, seconds: set[int], claim: Claim, stalls: Claim) -> None:
    for second in range(claim.span.start_ns // SECOND_NS, claim.span.end_ns // SECOND_NS):
        start_ns = second * SECOND_NS
        if second in seconds or not claim.holds(start_ns, SECOND_NS):
            continue
        if stalls.holds(start_ns, SECOND_NS):
            series.differ("lost", start_ns, "no row in this second")
        else:
            series.exempt(NOT_SENT)
