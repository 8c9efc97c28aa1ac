"""A recording that is defined in a settings file."""

from __future__ import annotations

import time
from datetime import date
from typing import Self

from pydantic import BaseModel, field_validator, model_validator

from relay.errors import PeerError
from relay.model.kinds.registry import kind_name
from relay.model.periods import parse_period
from relay.model.times import parse_iso_ns
from relay.protocol.recordings import FROM_SETTINGS, checked_recording
from relay.protocol.v1.recording_pb2 import Recording

__all__ = ["RecordingSetting"]


class RecordingSetting(BaseModel, frozen=True, extra="forbid"):
    """The arguments of ``relay record add``."""

    ticker: str
    kinds: tuple[str, ...] = ()
    bars: tuple[str | int, ...] = ()
    since: str = ""
    standby: bool = False

    @field_validator("since", mode="before")
    @classmethod
    def _as_text(cls, since: object) -> object:
        """Convert TOML's native dates to text."""
        return since.isoformat() if isinstance(since, date) else since

    @model_validator(mode="after")
    def _check(self) -> Self:
        try:
            checked_recording(self.message(), now_ns=time.time_ns())
        except PeerError as error:
            raise ValueError(str(error)) from None
        return self

    def message(self) -> Recording:
        """Return the recording as a protobuf message."""
        return Recording(
            name=self.ticker.upper(),
            kinds=[kind_name(word) for word in self.kinds],
            periods=map(parse_period, self.bars),
            since=parse_iso_ns(self.since) if self.since else 0,
            owner_mark=FROM_SETTINGS,
            standby=self.standby,
        )
