"""One host's HTTP client. Requests wait for the shared budget, and answers are classified before they are read."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

import httpx
import structlog

from ingestors.answer_deadline import answer_deadline
from ingestors.clock import Clock
from ingestors.engine.budget import HostBudget
from ingestors.engine.outcomes import (
    ERROR_TEXT_MAX,
    BodyKind,
    CallOutcome,
    ExchangeError,
    HttpAnswer,
    OutcomeKind,
    classify,
    http_date_ns,
)
from ingestors.exchanges.host_gate import HostGate
from ingestors.exchanges.network import USER_AGENT, describe_failure, trust_store, without_credentials
from ingestors.exchanges.numbers import decode_json, decode_large_json
from ingestors.exchanges.proxy import proxy_for, unusable_proxy
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.observability import Counters

__all__ = ["Dialect", "HostClient", "JsonResponse", "transport_for"]

_BODY_BYTES_MAX = 128 * 1024 * 1024
_FALLBACK_NS = HOUR_NS
"""How long the fallback host is used before the main one is tried again."""
_UNREACHABLE_NS = 300 * SECOND_NS
"""How long the fallback host is used after a failed connect, which is more often temporary than a block."""
_LARGE_BYTES = 1024 * 1024
_TIMEOUTS_PER_ANSWER = 3
"""Connecting, the TLS handshake and the first byte each have a timeout of their own, which names the cause better."""
_LOG = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Dialect:
    """The exchange-specific rules for reading HTTP answers.

    Attributes:
        body_kind: classifies the exchange's error bodies.
        ban_until_ns: reads the end of a ban out of a body; None when there is none.
        used_weight_header: header with the weight used in this minute.
        retry_at_ns: reads the end of a throttle out of a body; None when there is none.
        headers: names and values that select the form of the answers. They are sent with every request.
    """

    body_kind: BodyKind
    ban_until_ns: Callable[[HttpAnswer], int | None] = lambda _: None
    used_weight_header: str | None = None
    retry_at_ns: Callable[[HttpAnswer], int | None] = lambda _: None
    headers: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class JsonResponse:
    """A successful response: its decoded body and its headers."""

    json: object
    headers: Mapping[str, str]


class HostClient:
    """Sends requests to one host.

    Args:
        base_url: the host's URL, with or without a path.
        name: prefix of its counters.
        dialect: the rules for reading the exchange's error responses.
        budget: the rate budget, shared by all slots.
        transport: replaces the network in tests.
        setting: the setting that holds ``base_url``, named when the host blocks us.
        fallback_url: asked instead when the host blocks us or cannot be reached; empty for none.
        proxy_url: empty for the proxy of the environment.
    """

    def __init__(
        self,
        *,
        base_url: str,
        name: str,
        dialect: Dialect,
        budget: HostBudget,
        clock: Clock,
        counters: Counters,
        timeout_seconds: int = 15,
        transport: httpx.AsyncBaseTransport | None = None,
        setting: str = "",
        fallback_url: str = "",
        proxy_url: str = "",
    ) -> None:
        self._http = httpx.AsyncClient(
            timeout=timeout_seconds,
            transport=transport or transport_for(base_url, proxy_url),
            mounts={} if transport else _fallback_mount(base_url, fallback_url, proxy_url),
            headers={"Accept": "application/json", "User-Agent": USER_AGENT, **dict(dialect.headers)},
        )
        self._answer_seconds = _TIMEOUTS_PER_ANSWER * timeout_seconds
        self._base_url = base_url.rstrip("/")
        self._fallback_url = fallback_url.rstrip("/")
        self._fallback_until_ns = 0
        self._proxy_url = proxy_url
        self._dialect = dialect
        self._clock = clock
        self._date_offset_ns: int | None = None
        """The monotonic clock minus the ``Date`` of the last answer."""
        self.fallback_reason = ""
        self.budget = budget
        self.gate = HostGate(name, budget, clock=clock, counters=counters, setting=setting)
        self.gate.url = self._base_url
        self.host = self.gate.host = httpx.URL(base_url).host

    @property
    def is_on_fallback(self) -> bool:
        """Whether requests go to the fallback host."""
        return self._clock.monotonic_ns() < self._fallback_until_ns

    def clock_lead_ns(self) -> int:
        """Return an upper bound on how far the local wall clock is ahead of the host's, from its ``Date`` header."""
        if self._date_offset_ns is None:
            return INT64_MAX
        return self._clock.wall_ns() - self._clock.monotonic_ns() + self._date_offset_ns

    async def get(
        self,
        path: str,
        params: Mapping[str, str | int] | None = None,
        *,
        weight: int = 1,
        endpoint: str = "",
        headers: Mapping[str, str] | None = None,
        body: Mapping[str, object] | None = None,
    ) -> JsonResponse:
        """GET and decode JSON, after waiting for the budget.

        Args:
            path: below the base URL.
            weight: the endpoint's documented weight; a weight learned from responses overrides it.
            endpoint: the name under which the weight is learned and refusals are counted; by default the path.
            headers: sent in addition to the default headers.
            body: sent as JSON with POST, for an exchange that takes its queries that way.

        Raises:
            ExchangeError: the request failed; the error carries the classified outcome.
        """
        endpoint = endpoint or path

        async def ask(base_url: str) -> JsonResponse:
            async with self.gate.request_slot():
                await self.gate.admit(self.budget.weight_of(endpoint, weight))
                outcome, response = await self._request(base_url + path, params, endpoint, headers, body)
                self.gate.check(outcome, endpoint)
            return response

        if self.is_on_fallback:
            return await ask(self._fallback_url)
        try:
            return await ask(self._base_url)
        except ExchangeError as error:
            if not self._fallback_url or not (
                error.outcome.kind is OutcomeKind.BLOCKED or error.outcome.is_unreachable
            ):
                raise
            refusal = error
        try:
            response = await ask(self._fallback_url)
        except ExchangeError as error:
            if not error.outcome.status or error.outcome.kind is OutcomeKind.BLOCKED:
                # The fallback is out of reach too, so the main host's failure is the reason that helps the user.
                raise refusal from error
            self._switch_to_fallback_host(refusal.outcome)
            raise
        self._switch_to_fallback_host(refusal.outcome)
        return response

    async def close(self) -> None:
        """Close connections."""
        await self._http.aclose()

    def _switch_to_fallback_host(self, cause: CallOutcome) -> None:
        _LOG.warning("exchange_fallback", fallback=httpx.URL(self._fallback_url).host, reason=cause.message)
        self.fallback_reason = cause.message
        self._fallback_until_ns = self._clock.monotonic_ns() + (
            _UNREACHABLE_NS if cause.is_unreachable else _FALLBACK_NS
        )

    async def _request(
        self,
        url: str,
        params: Mapping[str, str | int] | None,
        endpoint: str,
        sent: Mapping[str, str] | None,
        query: object,
    ) -> tuple[CallOutcome, JsonResponse]:
        try:
            answer, headers = await self._fetch(url, params, endpoint, sent, query)
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            text = f"no answer from {describe_failure(error, url, proxy_for(url, self._proxy_url))}"
            is_unreachable = isinstance(error, httpx.ConnectError | httpx.ConnectTimeout | httpx.ProxyError)
            return CallOutcome(OutcomeKind.TRANSIENT, text, is_unreachable=is_unreachable), JsonResponse(None, {})
        if date_ns := http_date_ns(answer.date or ""):
            self._date_offset_ns = self._clock.monotonic_ns() - date_ns
        outcome = classify(
            answer,
            wall_ns=self._clock.wall_ns(),
            body_kind=self._dialect.body_kind,
            ban_until_ns=self._dialect.ban_until_ns(answer) if answer.status != 200 else None,
            retry_at_ns=self._dialect.retry_at_ns(answer),
        )
        if outcome.kind is OutcomeKind.OK and answer.json is None:
            outcome = CallOutcome(
                OutcomeKind.TRANSIENT, f"expected JSON, got {answer.text[:120]!r}", status=answer.status
            )
        if answer.status == 404:
            outcome = replace(outcome, message=f"{without_credentials(url)}: {outcome.message}")
        return outcome, JsonResponse(answer.json, headers)

    async def _fetch(
        self,
        url: str,
        params: Mapping[str, str | int] | None,
        endpoint: str,
        sent: Mapping[str, str] | None,
        query: object,
    ) -> tuple[HttpAnswer, Mapping[str, str]]:
        used_weight: int | None = None
        host_ns: int | None = None
        try:
            method = "GET" if query is None else "POST"
            async with (
                answer_deadline(self._answer_seconds) as on_bytes,
                self._http.stream(method, url, params=params, headers=sent, json=query) as response,
            ):
                used_weight = self._used_weight(response.headers)
                if used_weight is not None:
                    host_ns = http_date_ns(response.headers.get("date", "")) or self._clock.wall_ns()
                body = bytearray()
                async for chunk in response.aiter_bytes():
                    on_bytes(len(chunk))
                    body += chunk
                    if len(body) > _BODY_BYTES_MAX:
                        raise httpx.DecodingError(f"more than {_BODY_BYTES_MAX} bytes")
        finally:
            self.budget.answered(endpoint, used_weight=used_weight, now_ns=self._clock.monotonic_ns(), host_ns=host_ns)
        if self.gate.on_answer is not None:
            self.gate.on_answer(str(response.url), bytes(body))
        headers = response.headers
        answer = HttpAnswer(
            status=response.status_code,
            retry_after=headers.get("retry-after"),
            date=headers.get("date"),
            json=await _json_or_none(bytes(body)),
            text=bytes(body[:ERROR_TEXT_MAX]).decode("utf-8", "replace"),
        )
        return answer, headers

    def _used_weight(self, headers: Mapping[str, str]) -> int | None:
        text = headers.get(self._dialect.used_weight_header or "", "")
        return int(text) if text.isascii() and text.isdigit() else None


def transport_for(url: str, proxy_url: str) -> httpx.AsyncHTTPTransport:
    """Return the transport for a URL. The proxy is chosen here, since httpx fails on unrelated proxy variables."""
    proxy = proxy_for(url, proxy_url)
    try:
        is_secure = proxy is not None and proxy.startswith("https")
        through = httpx.Proxy(proxy, ssl_context=trust_store() if is_secure else None) if proxy else None
        return httpx.AsyncHTTPTransport(proxy=through, verify=trust_store())
    except ImportError, ValueError, httpx.InvalidURL:
        if proxy is None:
            raise
        raise unusable_proxy(proxy) from None


def _fallback_mount(base_url: str, fallback_url: str, proxy_url: str) -> dict[str, httpx.AsyncHTTPTransport]:
    if not fallback_url or proxy_for(fallback_url, proxy_url) == proxy_for(base_url, proxy_url):
        return {}
    url = httpx.URL(fallback_url)
    return {f"{url.scheme}://{url.netloc.decode()}": transport_for(fallback_url, proxy_url)}


async def _json_or_none(body: bytes) -> object:
    """Decode a body, or return None. A large one is decoded on a thread, because this loop carries the live ticks."""
    try:
        return await asyncio.to_thread(decode_large_json, body) if len(body) > _LARGE_BYTES else decode_json(body)
    except ValueError:
        return None
