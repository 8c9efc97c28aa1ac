"""Routes a ccxt client's requests through a ``HostGate``, because ccxt does not back off after HTTP 429 or 418."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import replace
from typing import Any
from urllib.parse import urlsplit

from ingestors.engine.budget import BudgetLimits, HostBudget
from ingestors.engine.outcomes import ERROR_TEXT_MAX, CallOutcome, HttpAnswer, OutcomeKind, classify
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.throttle import Throttle
from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.host_gate import HostGate
from ingestors.exchanges.network import trust_store
from ingestors.exchanges.proxy import proxy_for, unusable_proxy

__all__ = ["guard", "outcome_of"]

_KINDS = (
    ("RestrictedLocation", OutcomeKind.BLOCKED),
    ("DDoSProtection", OutcomeKind.THROTTLED),
    ("RateLimitExceeded", OutcomeKind.THROTTLED),
    ("OnMaintenance", OutcomeKind.MAINTENANCE),
    ("NetworkError", OutcomeKind.TRANSIENT),
    ("BadSymbol", OutcomeKind.BAD_SYMBOL),
    ("BadRequest", OutcomeKind.BAD_INTERVAL),
)

_ORIGIN = re.compile(r"^\w+://[^/?]*")
_REFUSALS = (403, 418, 429, 451)
_RESPONSE: ContextVar[HttpAnswer | None] = ContextVar("ccxt_response", default=None)
"""The response to the current task's request: ccxt's exceptions carry neither status nor headers."""


def outcome_of(error: Exception, exchange: str) -> CallOutcome | None:
    """Classify an exception of ccxt by the names of its classes; None for any other exception."""
    names = {cls.__name__ for cls in type(error).__mro__}
    kind = next((kind for name, kind in _KINDS if name in names), None)
    if kind is None and "BaseError" not in names:
        return None
    if kind is OutcomeKind.BAD_SYMBOL and "interval" in str(error).lower():
        # MEXC has one code for a bad symbol and a bad interval.
        kind = OutcomeKind.BAD_INTERVAL
    text = f"{exchange} through ccxt: {type(error).__name__}: {str(error)[:200]}"
    if (cause := error.__cause__) is not None:
        # For a failure of the network ccxt names only the URL. The cause may name a proxy with its password.
        text += re.sub(r"//\S*@", "//", f": {type(cause).__name__} {cause}")[:300]
    return CallOutcome(kind or OutcomeKind.UNKNOWN, text)


def guard(
    client: Any, context: AdapterContext[CcxtSettings], *, limits: BudgetLimits | None, weight_of: Callable[[str], int]
) -> HostGate:
    """Route every HTTP request of a client through a new gate, and return the gate.

    One ccxt call may make several requests, so the client's ``fetch`` is replaced. Requests are also spaced by
    ccxt's costs, because only ccxt knows the weights of the endpoints.
    """
    clock = context.clock
    config = context.config
    base_url = config.url("base_url").rstrip("/")
    unit_ms = max(1, getattr(client, "rateLimit", 1_000))
    per_minute = max(1, int(60_000 / unit_ms))
    budget = HostBudget(limits or BudgetLimits(per_minute, max(1, per_minute // 60)), jitter=context.jitter)
    gate = HostGate(config.name, budget, clock=clock, counters=context.counters)

    def on_response(status: int, reason: str, url: str, method: str, headers: Any, body: str, *request: object) -> Any:
        if gate.on_answer is not None:
            gate.on_answer(url, body.encode())
        named = {name.lower(): value for name, value in headers.items()}
        _RESPONSE.set(HttpAnswer(status, named.get("retry-after"), named.get("date"), text=body[:ERROR_TEXT_MAX]))
        return type(client).on_rest_response(client, status, reason, url, method, headers, body, *request)

    async def fetch(url: str, method: str = "GET", headers: object = None, body: str | None = None) -> Any:
        async with gate.request_slot():
            return await send(url, method, headers, body)

    async def send(url: str, method: str, headers: object, body: str | None) -> Any:
        if base_url:
            url = base_url + _ORIGIN.sub("", url)
        gate.host = urlsplit(url).hostname or config.name
        gate.url = url
        proxy = proxy_for(url, config.proxy_url)
        if proxy and not proxy.lower().startswith("http"):
            raise unusable_proxy(proxy)
        await gate.admit(weight_of(body or ""))
        _RESPONSE.set(None)
        client.aiohttp_proxy = proxy
        result = None
        outcome = CallOutcome(OutcomeKind.OK)
        try:
            result = await type(client).fetch(client, url, method, headers, body)
        except Exception as error:
            if (failure := outcome_of(error, config.name)) is None:
                raise
            outcome = failure
        finally:
            budget.answered("", used_weight=None, now_ns=clock.monotonic_ns())
        if (response := _RESPONSE.get()) is not None:
            by_status = classify(response, wall_ns=clock.wall_ns(), body_kind=lambda _: outcome.kind)
            is_refusal = response.status in _REFUSALS and outcome.kind is not OutcomeKind.BLOCKED
            outcome = by_status if is_refusal else replace(outcome, wait_ns=by_status.wait_ns)
        gate.check(outcome, url.partition("?")[0])
        return result

    client.on_rest_response = on_response
    client.fetch = fetch
    client.throttle = Throttle(unit_ms)
    # Trust the same certificate authorities as for other exchanges; ccxt's own context ignores SSL_CERT_FILE.
    client.ssl_context = trust_store()
    client.timeout = config.timeout_seconds * 1_000
    return gate
