"""Compares quotes: by their sequence numbers, or at Kraken by their order and content."""

from ingestors.simulation.books.model import STEP_NS
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series
from tests.upgrade.comparison.truth import TrueQuote, Truth
from tests.upgrade.markets import is_perpetual

RESTATED = "a connection begins with the present quote, which is then stored again (docs/books.md, Limits)"
DELAYED = "a quote with a time of receipt came 0.5 to 3 s late, unmarked (docs/guarantees.md)"
BEFORE_HOLE = "a quote with a time of receipt was on its way within 0.5 s before missing time (docs/guarantees.md)"
HELD_BACK = "the stalled exchange held a quote back for over 3 s, outside the complete time that is compared"
_MARGIN_NS = SECOND_NS // 2
_DELAY_NS_MAX = 3 * SECOND_NS + STEP_NS
"""A connection's first quote may be one step old when it is sent."""
_SEARCHED_STEPS = 1_200
_SEQUENCE_STEP = 4
_VALUES = ("bid_price", "bid_amount", "ask_price", "ask_amount")


def compare_quotes(
    series: Series, stored: list[dict], truth: Truth, claim: Claim, *, stalls: Claim | None = None
) -> None:
    has_receipt_times = truth.exchange in ("BINANCE", "KRAKEN") and not is_perpetual(truth.ticker)
    numbers = {row["number"] for row in stored}
    seen: set[int] = set()
    latest_ns = 0
    for row in sorted(stored, key=lambda row: (row["time_ns"], row["number"])):
        series.count(1)
        true = _match(series, row, truth, seen)
        if true is None:
            continue
        if true.time_ns in seen and row["number"] - 1 in numbers:
            series.differ("doubled", row["time_ns"], row)
        elif true.time_ns in seen:
            series.exempt(RESTATED)
        elif true.time_ns < latest_ns:
            series.differ("out of order", row["time_ns"], row)
        seen.add(true.time_ns)
        latest_ns = max(latest_ns, true.time_ns)
        # In complete time, the platform must have noticed a stall.
        excusing = None if claim.holds(row["time_ns"]) else stalls
        _check_time(series, row, true, excusing, has_receipt_times=has_receipt_times)
    if len(numbers) < len(stored):
        series.differ("doubled", claim.span.start_ns, f"{len(stored) - len(numbers)} numbers are stored twice")
    for true in truth.quotes(claim.span):
        if true.time_ns in seen or not claim.holds(true.time_ns):
            continue
        if has_receipt_times and not claim.holds(true.time_ns, _MARGIN_NS):
            series.exempt(BEFORE_HOLE)
        else:
            series.differ("lost", true.time_ns, true)


def compare_late_quotes(series: Series, stored: list[dict], truth: Truth) -> None:
    """They have no reliable time, and may repeat other quotes. Their values must be true."""
    for row in stored:
        series.count(1)
        _match(series, row, truth, set())


def _match(series: Series, row: dict, truth: Truth, seen: set[int]) -> TrueQuote | None:
    values = tuple(row[name] for name in _VALUES)
    if truth.exchange == "KRAKEN":
        true = _by_content(values, row["time_ns"], truth, seen)
    else:
        true = truth.quote_at(row["sequence"] // _SEQUENCE_STEP)
    if true is None or true.values != values:
        series.differ("altered", row["time_ns"], f"stored {row}, true {true}")
    return true


def _by_content(values: tuple, time_ns: int, truth: Truth, seen: set[int]) -> TrueQuote | None:
    """Return the oldest fitting quote that is in time and not yet matched, or else the newest fitting one."""
    newest = time_ns // STEP_NS
    for step in range(newest - _DELAY_NS_MAX // STEP_NS, newest + 1):
        true = truth.quote_at(step)
        if true.values == values and true.time_ns not in seen:
            return true
    earlier = map(truth.quote_at, range(newest, newest - _SEARCHED_STEPS, -1))
    return next((true for true in earlier if true.values == values), None)


def _check_time(series: Series, row: dict, true: TrueQuote, stalls: Claim | None, *, has_receipt_times: bool) -> None:
    delay_ns = row["time_ns"] - true.time_ns
    is_late = has_receipt_times and delay_ns > _DELAY_NS_MAX
    if is_late and stalls and delay_ns - stalls.missing_ns(Range(true.time_ns, row["time_ns"])) <= _DELAY_NS_MAX:
        series.exempt(HELD_BACK)
    elif not 0 <= delay_ns <= (_DELAY_NS_MAX if has_receipt_times else 0):
        series.differ("misdated", row["time_ns"], f"{delay_ns / SECOND_NS:.3f} s after its true time: {row}")
    elif delay_ns > _MARGIN_NS:
        series.exempt(DELAYED)
