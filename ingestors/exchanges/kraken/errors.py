"""Rate limit and error responses of Kraken; spec 0036 has the table."""

from __future__ import annotations

import re

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.outcomes import HttpAnswer, OutcomeKind
from ingestors.exchanges.http import Dialect
from relay.model.periods import SECOND_NS

__all__ = ["DEFAULT_LIMITS", "DIALECT"]

_ERRORS = {
    "EAPI:Rate limit exceeded": OutcomeKind.THROTTLED,
    "EGeneral:Too many requests": OutcomeKind.THROTTLED,
    "EGeneral:Temporary lockout": OutcomeKind.THROTTLED,
    "EService:Unavailable": OutcomeKind.MAINTENANCE,
    "EService:Market in cancel_only mode": OutcomeKind.MAINTENANCE,
    "EService:Throttled": OutcomeKind.THROTTLED,
    "EService:Deadline elapsed": OutcomeKind.TRANSIENT,
    "EService:Market in post_only mode": OutcomeKind.MAINTENANCE,
    "EService:Busy": OutcomeKind.TRANSIENT,
    "EGeneral:Internal error": OutcomeKind.TRANSIENT,
    "EQuery:Unknown asset pair": OutcomeKind.BAD_SYMBOL,
    "EGeneral:Invalid arguments": OutcomeKind.BAD_INTERVAL,
}
_THROTTLED_UNTIL = re.compile(r"EService: ?Throttled: ?\[?(\d{10})")
DEFAULT_LIMITS = BudgetLimits(weight_per_minute=60, burst_weight=4)


def _classify_error_body(answer: HttpAnswer) -> OutcomeKind | None:
    """Classify a response by its error list, which Kraken also sends with HTTP 200."""
    errors = answer.json.get("error") if isinstance(answer.json, dict) else None
    if not isinstance(errors, list) or not errors:
        return None
    for text in map(str, errors):
        for prefix, kind in _ERRORS.items():
            if text.replace(": ", ":").startswith(prefix):
                return kind
    # Entries that begin with W are warnings, which accompany a valid result.
    return None if all(str(text).startswith("W") for text in errors) else OutcomeKind.UNKNOWN


def _retry_at_ns(answer: HttpAnswer) -> int | None:
    match = _THROTTLED_UNTIL.search(answer.text)
    # The stated time may have a fraction, so wait until the end of that second.
    return (int(match[1]) + 1) * SECOND_NS if match else None


DIALECT = Dialect(_classify_error_body, retry_at_ns=_retry_at_ns)
