"""Rate limit and error responses of Coinbase Exchange; spec 0036 has the table."""

from __future__ import annotations

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.outcomes import HttpAnswer, OutcomeKind
from ingestors.exchanges.http import Dialect

__all__ = ["DEFAULT_LIMITS", "DIALECT"]

DEFAULT_LIMITS = BudgetLimits(weight_per_minute=600, burst_weight=15)


def _classify_error_body(answer: HttpAnswer) -> OutcomeKind | None:
    message = str(answer.json.get("message", "")) if isinstance(answer.json, dict) else ""
    if answer.status == 400 and "granularity" in message.lower():
        return OutcomeKind.BAD_INTERVAL
    return None


DIALECT = Dialect(_classify_error_body)
