"""Rate limit and error responses of Binance; spec 0036 has the table."""

from __future__ import annotations

import re

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.outcomes import HttpAnswer, OutcomeKind
from ingestors.exchanges.http import Dialect

__all__ = ["DEFAULT_LIMITS", "DIALECT"]

_CODES = {
    -1003: OutcomeKind.THROTTLED,
    -1015: OutcomeKind.THROTTLED,
    -1007: OutcomeKind.TRANSIENT,
    -1008: OutcomeKind.TRANSIENT,
    -1001: OutcomeKind.TRANSIENT,
    -1000: OutcomeKind.TRANSIENT,
    -1016: OutcomeKind.MAINTENANCE,
    -1120: OutcomeKind.BAD_INTERVAL,
    -1121: OutcomeKind.BAD_SYMBOL,
    -1122: OutcomeKind.BAD_SYMBOL,
}
_BANNED_UNTIL = re.compile(r"banned until (\d{13})")
DEFAULT_LIMITS = BudgetLimits(weight_per_minute=1_200, burst_weight=1_200)
"""The smallest rate limit that Binance has published. It applies until exchangeInfo gives the current one."""


def _classify_error_body(answer: HttpAnswer) -> OutcomeKind | None:
    code = answer.json.get("code") if isinstance(answer.json, dict) else None
    return _CODES.get(code) if isinstance(code, int) else None


def _ban_until_ns(answer: HttpAnswer) -> int | None:
    match = _BANNED_UNTIL.search(answer.text)
    return int(match[1]) * 1_000_000 if match else None


DIALECT = Dialect(_classify_error_body, _ban_until_ns, used_weight_header="x-mbx-used-weight-1m")
