"""Runs the current adapter on a recorded stream, with a fake host that replays the recorded REST responses."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, TypeVar, cast
from urllib.parse import urlsplit

from pydantic import SecretStr

from ingestors.clock import Clock, system_clock
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.corrections import corrected_side, corrections_of_side
from ingestors.exchanges.definition import AdapterContext, SteadyState
from ingestors.exchanges.http import HostClient, JsonResponse
from ingestors.exchanges.numbers import decode_json
from ingestors.exchanges.registry import definition_of
from ingestors.exchanges.settings import ExchangeConfig
from relay.config.corrections import Correction
from relay.errors import RelayError, SettingsError
from relay.files.capture_lines import CaptureLine
from relay.observability import Counters

__all__ = ["RecordedSide"]

_T = TypeVar("_T")


class RecordedSide:
    """An adapter's live side, built from a capture's ``source`` note. It uses no network.

    Attributes:
        live: the protocol and the ordering, as a feed with the recorded settings would get them.
        corrections: those that ``live`` applies.
        matched: those that have changed a request or a message. Its reader may empty it.
    """

    def __init__(self, source: Mapping[str, Any]) -> None:
        name = source["exchange"]
        definition = definition_of(name)
        open_side = definition.of_segment(source["segment"]).live.get(source["kind"])
        if open_side is None:
            raise SettingsError(f"expected an adapter for {source['kind']} of {name}, found none; install its package")
        fields = definition.settings.model_fields
        values = {key: value for key, value in source["settings"].items() if key in fields}
        # Supply dummy secrets: some channels require an API key, although nothing is sent here.
        values |= {key: "unused" for key, field in fields.items() if field.annotation is SecretStr}
        config = ExchangeConfig(name, definition.settings.model_validate(values))
        self._answers: dict[str, bytes] = {}
        self._now_ns = 0
        clock = Clock(lambda: self._now_ns, lambda: self._now_ns, system_clock().sleep_ns)
        context = AdapterContext(config, clock, lambda _: 0, Counters())
        self._open = partial(open_side, context, cast("HostClient", self))
        side = self._open()
        self.corrections = corrections_of_side(
            source.get("corrections", ()), name, source["segment"], source["kind"], side
        )
        self.matched: set[Correction] = set()
        self.live = corrected_side(side, self.corrections, self.matched.add)

    def polled(self, listing: Listing, answer: CaptureLine) -> Any:
        """Run the adapter's REST poll on a recorded response; return its fields, or None if it needs more responses."""
        # Rebuild the adapter's poller for each response, because a reused one would remember that an earlier response
        # was missing.
        ordering = self._open().ordering
        if isinstance(ordering, SteadyState) and ordering.poll is not None:
            return self.fetched(ordering.poll, listing, answer)
        return None

    def fetched(self, fetch: Callable[[Listing], Awaitable[_T]], listing: Listing, answer: CaptureLine) -> _T | None:
        """Run an adapter's request on a recorded answer; return its result, or None if it fails or needs more."""
        self._answers[urlsplit(answer.url).path] = answer.text
        self._now_ns = answer.time_ns
        try:
            next(fetch(listing).__await__())
        except StopIteration as end:
            return cast("_T", end.value)
        except RelayError, ValueError, LookupError, TypeError:
            return None
        raise SettingsError("expected an adapter whose requests wait only for their host, found one that waits")

    async def get(self, path: str, *_arguments: object, **_options: object) -> JsonResponse:
        """Return the latest recorded response for a path, in place of :meth:`HostClient.get`."""
        for known, body in reversed(self._answers.items()):
            if known.endswith(path):
                return JsonResponse(decode_json(body), {})
        raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, f"no answer from {path} is kept"))
