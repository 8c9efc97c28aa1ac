"""Permission flags for the log server and the status pages: global, by stream and by topic."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Literal

from pydantic import BaseModel

__all__ = ["GlobalFlag", "Permissions", "StreamFlag", "TopicFlag"]

GlobalFlag = Literal[
    "manage_servers",
    "read_servers",
    "manage_users",
    "read_users",
    "manage_streams",
    "read_streams",
    "manage_topics",
    "read_topics",
    "poll_messages",
    "send_messages",
]
StreamFlag = Literal["manage_stream", "read_stream", "manage_topics", "read_topics", "poll_messages", "send_messages"]
TopicFlag = Literal["manage_topic", "read_topic", "poll_messages", "send_messages"]


class Permissions(BaseModel, frozen=True, extra="forbid"):
    """Flags of one user. Stream and topic names may contain ``*``."""

    server: tuple[GlobalFlag, ...] = ()
    streams: dict[str, tuple[StreamFlag, ...]] = {}
    topics: dict[str, tuple[TopicFlag, ...]] = {}

    def allows(self, action: GlobalFlag, *, stream: str = "", topic: str = "") -> bool:
        """Return whether any level grants the action. ``manage_x`` includes ``read_x``; nothing else is implied."""
        held: list[str] = [*self.server]
        for name, grants in ((stream, self.streams), (topic, self.topics)):
            held += [flag for pattern, flags in grants.items() if name and fnmatchcase(name, pattern) for flag in flags]
        wanted = action.removesuffix("s")
        return any(flag.removesuffix("s") in (wanted, wanted.replace("read_", "manage_")) for flag in held)
