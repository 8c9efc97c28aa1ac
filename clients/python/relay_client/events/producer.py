"""Sends events from a strategy to its user."""

from __future__ import annotations

import atexit
import json
import math
import os
import time
import uuid
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any, Self

from relay.config import load_settings
from relay.errors import PeerError, RetryableError, SettingsError
from relay.protocol.user_events import checked
from relay.protocol.v1.user_event_pb2 import DeliverySpec, UserEvent
from relay_client.common.arguments import items, seconds, text, whole
from relay_client.common.settings import ClientSettings
from relay_client.connection.context import ClientContext
from relay_client.events.delivery import OutboxSender
from relay_client.events.link import resolve_user
from relay_client.events.outbox import Outbox
from relay_client.events.values import EventType, Priority

__all__ = ["UserEvents"]

_CLOSE_S = 5.0


class UserEvents:
    """A producer of user events; safe to share between threads. It works while the relay is down.

    Args:
        gateways: ``HOST`` or ``HOST:REQUEST_PORT``, or several to fail over between; by default from the client's
            settings.
        user: who gets the events; by default the key's user, or ``local``.
        outbox: SQLite file that keeps events across restarts until the manager has them; None keeps them in memory.
        trusted_network: without a key, still let a gateway on another host subscribe for direct delivery.
        key, settings: as for :class:`Client`.
    """

    def __init__(
        self,
        gateways: str | Sequence[str] = (),
        *,
        key: str | Path | None = None,
        user: str | None = None,
        outbox: str | Path | None = None,
        trusted_network: bool = False,
        settings: ClientSettings | None = None,
    ) -> None:
        self._is_durable = bool(outbox)
        self._is_closed = False
        self._pid = os.getpid()
        addresses = [gateways] if isinstance(gateways, str) else items("gateways", gateways)
        each = [_settings_for(address, key, settings) for address in addresses or [""]]
        self._settings = each[0]
        with ExitStack() as opened:
            self._outbox = opened.enter_context(closing(Outbox(outbox)))
            self._gateways = [opened.enter_context(closing(ClientContext(one))) for one in each]
            self.user = resolve_user(self._gateways[0], user)
            self._outbox.check_user(self.user)
            self._delivery = opened.enter_context(
                closing(OutboxSender(self._gateways, self.user, self._outbox, trusted_network=trusted_network))
            )
            self._opened = opened.pop_all()
        atexit.register(self.close)

    @property
    def has_session(self) -> bool:
        """Whether the user is listening, and a gateway can reach this producer."""
        return self._delivery.has_session

    @property
    def pending(self) -> int:
        """Events in the outbox."""
        return len(self._outbox)

    def counters(self) -> Mapping[str, int]:
        """Return how many events were ``stored``, ``published`` for direct delivery, and ``dropped``."""
        return {name: self._delivery.counters[name] for name in ("stored", "published", "dropped")}

    def send(
        self,
        event_type: EventType | str,
        payload: object = None,
        *,
        priority: Priority = Priority.NORMAL,
        event_id: str | None = None,
    ) -> str:
        """Queue an event and return its id, without waiting for the network.

        Args:
            event_type: what happened: an :class:`EventType`, or a name of your own such as ``rebalanced``.
            payload: bytes, or a JSON value of at most 64 KiB. Decimals and times become strings, numpy's numbers and
                arrays plain ones, and a NaN among them null.
            priority: see :class:`Priority`.
            event_id: the inbox stores each id once, so an id such as ``fill-1042`` makes a repeat harmless.

        Raises:
            SettingsError: an argument is wrong.
            RetryableError: the outbox is full.
            StorageError: the outbox cannot be written.
        """
        self._gateways[0].session.check_usable()
        try:
            if not isinstance(payload, bytes):
                payload = json.dumps(
                    payload if isinstance(payload, float) else _json_value(payload), ensure_ascii=False, allow_nan=False
                ).encode()
            is_custom = isinstance(event_type, str) and event_type not in EventType.__members__
            event = UserEvent(
                user_id=self.user,
                event_id=str(uuid.uuid4()) if event_id is None else text("event_id", event_id),
                timestamp=time.time_ns() // 1_000_000,
                event_type=_type_name(event_type),
                custom_type=str(event_type) if is_custom else "",
                payload=payload,
                delivery=DeliverySpec(priority=Priority(priority).name),
            )
            checked(event)
        except (PeerError, TypeError, ValueError, RecursionError) as error:
            raise SettingsError(f"invalid event: {error}") from error
        self._delivery.submit(event)
        return event.event_id

    def flush(self, *, timeout: float | None = None) -> None:
        """Wait until the outbox is empty, or raise why it is not; the events stay in it."""
        self._gateways[0].session.check_usable()
        self._delivery.flush(seconds("timeout", timeout, self._settings.request_timeout_seconds))

    def close(self, *, timeout: float | None = None) -> None:
        """Flush and close. Raises if events are refused, or are lost because the outbox is in memory.

        Args:
            timeout: seconds; 5 with an outbox file, otherwise ``request_timeout_seconds``.
        """
        if self._is_closed or self._pid != os.getpid():
            return
        self._is_closed = True
        atexit.unregister(self.close)
        with self._opened:
            if self._is_durable:
                with suppress(RetryableError):
                    self.flush(timeout=_CLOSE_S if timeout is None else timeout)
            else:
                self.flush(timeout=timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _settings_for(address: str, key: str | Path | None, settings: ClientSettings | None) -> ClientSettings:
    host, colon, port = text("gateway", address).partition(":")
    changes: dict[str, object] = {"transport": "tcp"}
    if host:
        changes |= {"host": host, "request_endpoint": "", "subscribe_endpoint": ""}
    if colon:
        changes["request_port"] = whole("port", int(port) if port.isdecimal() else port, low=1, high=65_535)
    if key is not None:
        changes["key"] = Path(key)
    return settings.model_copy(update=changes) if settings else load_settings(ClientSettings, overrides=changes)


def _type_name(event_type: EventType | str) -> str:
    if not isinstance(event_type, str):
        return EventType(event_type).name
    if not event_type:
        raise ValueError("expected a name as event type, got an empty text")
    return EventType.__members__.get(event_type, EventType.CUSTOM).name


def _json_value(value: Any) -> object:
    """Return a value made of JSON's types."""
    if isinstance(value, float):
        return None if math.isnan(value) else value
    if value is None or isinstance(value, str | int):
        return value
    if isinstance(value, Mapping):
        return {_json_value(key): _json_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple) or (type(value).__name__ == "ndarray" and value.ndim):
        return [_json_value(item) for item in value]
    return _json_scalar(value)


def _json_scalar(value: Any) -> object:
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, date):
        return value.isoformat()
    if type(value).__module__ != "numpy":
        raise TypeError(f"expected JSON values, decimals or times in the payload, got {type(value).__name__}")
    if value.dtype.kind in "Mm":
        return str(value)
    # Convert floats through text, so that a float32 of 0.1 does not become 0.10000000149.
    return _json_value(float(str(value)) if value.dtype.kind == "f" else value.item())
