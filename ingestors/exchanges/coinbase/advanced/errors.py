"""Rate limit and error responses of Coinbase Advanced Trade; spec 0036 has the table."""

from __future__ import annotations

from ingestors.engine.budget import BudgetLimits
from ingestors.engine.outcomes import HttpAnswer, OutcomeKind
from ingestors.exchanges.http import Dialect

__all__ = ["DEFAULT_LIMITS", "DIALECT"]

DEFAULT_LIMITS = BudgetLimits(weight_per_minute=600, burst_weight=10)


def _classify_error_body(answer: HttpAnswer) -> OutcomeKind | None:
    body = answer.json if isinstance(answer.json, dict) else {}
    text = f"{body.get('error_details', '')} {body.get('message', '')}".lower()
    if answer.status == 400 and "granularity" in text:
        return OutcomeKind.BAD_INTERVAL
    if answer.status == 400 and "product" in text:
        return OutcomeKind.BAD_SYMBOL
    return None


DIALECT = Dialect(_classify_error_body)
