"""Rate limit and error responses of Kraken; ``docs/exchanges.md`` has the table."""

from __future__ import annotations

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.outcomes import HttpAnswer, OutcomeKind
from ingestors.exchanges.http import Dialect

__all__ = ["DEFAULT_LIMITS", "DIALECT"]

_ERRORS = {
    "EAPI:Rate limit exceeded": OutcomeKind.THROTTLED,
    "EGeneral:Too many requests": OutcomeKind.THROTTLED,
    "EGeneral:Temporary lockout": OutcomeKind.THROTTLED,
    "EService:Unavailable": OutcomeKind.MAINTENANCE,
    "EService:Market in cancel_only mode": OutcomeKind.MAINTENANCE,
    "EService:Busy": OutcomeKind.TRANSIENT,
    "EGeneral:Internal error": OutcomeKind.TRANSIENT,
    "EQuery:Unknown asset pair": OutcomeKind.BAD_SYMBOL,
    "EGeneral:Invalid arguments": OutcomeKind.BAD_INTERVAL,
}
DEFAULT_LIMITS = BudgetLimits(weight_per_minute=60, burst_weight=3)


def _body_kind(answer: HttpAnswer) -> OutcomeKind | None:
    """Classify by the error list, which comes with HTTP 200 too."""
    errors = answer.json.get("error") if isinstance(answer.json, dict) else None
    if not isinstance(errors, list) or not errors:
        return None
    for text in map(str, errors):
        for prefix, kind in _ERRORS.items():
            if text.startswith(prefix):
                return kind
    # Warnings begin with W and come beside a result.
    return None if all(str(text).startswith("W") for text in errors) else OutcomeKind.UNKNOWN


DIALECT = Dialect(_body_kind)
