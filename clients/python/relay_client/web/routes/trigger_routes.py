"""Endpoints for triggers, their firings, and user events."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Literal
from uuid import UUID

from fastapi import APIRouter
from fastapi.responses import JSONResponse, Response
from google.protobuf.message import Message
from pydantic import BaseModel, ConfigDict, Field

from relay.access.table import Role
from relay.patterns.text import pattern_text
from relay.protocol.v1.trigger_pb2 import Pattern, ThresholdCondition
from relay_client.async_client import AsyncClient
from relay_client.common.arguments import checked_ticker
from relay_client.common.flow import run_async
from relay_client.triggers.alerts import (
    NO_NOTIFIER,
    WATCHED,
    alert_subject,
    crossing,
    unstated_intervals,
    with_asset_markets,
)
from relay_client.triggers.flows import Trigger
from relay_client.web.encoding import plain
from relay_client.web.event_text import EventText, event_text
from relay_client.web.firings import RecentFirings
from relay_client.web.problems import ApiError, attribute_errors_to_parameter
from relay_client.web.rights import is_visible, require_access
from relay_client.web.schemas import FIRINGS

__all__ = ["trigger_routes"]


class PriceAlert(BaseModel):
    """A trigger that fires when the price, or another value, crosses a level."""

    model_config = ConfigDict(extra="forbid")

    ticker: str = Field(max_length=4_000, description="For funding_spread an asset, or several tickers with commas")
    price: str = Field(max_length=64, description="The level, as a decimal string", examples=["50000.5"])
    on: str = Field("price", pattern=f"^({'|'.join(WATCHED)})$", description="What to watch")
    funding_period: str | None = Field(None, max_length=16, description="Of funding_spread; 8h by default")
    direction: Literal["above", "below", "either"] = "either"
    one_shot: bool = False
    cooldown_seconds: int = Field(60, ge=0, le=86_400)


class TriggerSummary(BaseModel):
    """A registered trigger; `pattern` describes it in words, and `levels` are its prices by ticker."""

    trigger_id: str
    pattern: str
    tickers: tuple[str, ...]
    one_shot: bool
    cooldown_ms: int
    expires_at: datetime | None
    levels: list[tuple[str, str]]


class AlertSummary(TriggerSummary):
    """A new alert. `warning` says if the platform runs no notifier that would send its firings."""

    warning: str


class EventSummary(BaseModel):
    """A user event; `payload` is the text that its producer sent, and `described` says the same in words."""

    event_id: str
    user: str
    time: datetime
    type: str
    priority: str
    payload: str
    acknowledged: bool
    described: EventText


def trigger_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter(tags=["triggers"])
    recent = RecentFirings(client)

    @router.get("/triggers")
    async def list_triggers() -> list[TriggerSummary]:
        """The active triggers."""
        require_access(Role.TRIGGERS)
        return [_summary(trigger) for trigger in await client.triggers.list() if is_visible(trigger.trigger_id)]

    @router.post("/triggers", status_code=201)
    async def create_price_alert(alert: PriceAlert) -> AlertSummary:
        """Register an alert on a price, a basis, a funding spread or another value. It runs until it is cancelled."""
        pattern = await _alert_pattern(client, alert)
        relay = await client.probe()
        cooldown = timedelta(seconds=alert.cooldown_seconds) or None
        with attribute_errors_to_parameter("ticker"):
            trigger = await client.triggers.register(
                pattern, cooldown=cooldown, one_shot=alert.one_shot, listen=False, notify=True
            )
        recent.follow(trigger)
        warnings = NO_NOTIFIER if relay.lacks_notifier else "", unstated_intervals(pattern)
        return AlertSummary(**dict(_summary(trigger)), warning="; ".join(filter(None, warnings)))

    @router.delete("/triggers/{trigger_id}", status_code=204)
    async def cancel_trigger(trigger_id: UUID) -> None:
        """Cancel a trigger."""
        require_access(Role.TRIGGERS)
        if not is_visible(str(trigger_id)) or not await client.triggers.cancel(str(trigger_id)):
            raise ApiError(404, "UNKNOWN_REQUEST", f"no trigger {trigger_id} is registered", "trigger_id")

    @router.get("/firings", responses=FIRINGS)
    async def firings(ticker: str = "") -> Response:
        """Up to 1,000 recent firings, newest first. The first call starts reading them from the log, so poll."""
        require_access(Role.TRIGGERS)
        with attribute_errors_to_parameter("ticker"):
            wanted = ticker and checked_ticker(ticker)
        recent.follow_only(await client.triggers.list())
        relay = await client.probe()
        visible = [event for event in recent.newest() if is_visible(event.trigger_id)]
        described = [
            plain(event) | {"pattern": recent.pattern(event.trigger_id), "is_simulated": relay.simulates(event.ticker)}
            for event in visible
            if wanted in ("", event.ticker)
        ]
        return JSONResponse(described)

    @router.get("/events")
    async def user_events() -> list[EventSummary]:
        """The newest stored user events, newest first. Listing them acknowledges nothing."""
        async with client.events(user=require_access().name, newest=100, follow=False, acknowledge=False) as events:
            return [EventSummary(**event.to_dict(), described=event_text(event)) async for event in events][::-1]

    return router


async def _alert_pattern(client: AsyncClient, alert: PriceAlert) -> Pattern:
    """Return an alert's pattern, which names only tickers that the user may use."""
    caller = require_access(Role.TRIGGERS)
    markets = [name.strip() for name in alert.ticker.split(",")]
    for name in markets:
        if "/" in name:
            require_access(ticker=name)
    with attribute_errors_to_parameter("ticker"):
        subject = alert_subject(markets, alert.on, alert.funding_period)
    if "/" not in alert.ticker:
        # An asset's markets are read from the tables.
        require_access(Role.READ)
    with attribute_errors_to_parameter("price"):
        named = crossing(subject, alert.direction, alert.price)
    with attribute_errors_to_parameter("ticker"):
        pattern = await run_async(
            with_asset_markets(client._context, named, allowed=caller.user.tickers, timeout_s=None)
        )
    with attribute_errors_to_parameter("price"):
        return pattern.build()


def _summary(trigger: Trigger) -> TriggerSummary:
    values = {name: getattr(trigger, name) for name in TriggerSummary.model_fields if name != "levels"}
    pattern = trigger.pattern()
    return TriggerSummary(**values | {"pattern": pattern_text(pattern), "levels": list(_threshold_levels(pattern))})


def _threshold_levels(message: Message) -> Iterator[tuple[str, str]]:
    if isinstance(message, ThresholdCondition):
        yield message.ticker, message.price
    for field, value in message.ListFields():
        if field.message_type is not None:
            for inner in (value,) if isinstance(value, Message) else value:
                yield from _threshold_levels(inner)
