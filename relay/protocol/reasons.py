"""Tells whether feeds fail for the same reason, although each text names its own market, times and counts."""

from __future__ import annotations

import re

from relay.protocol.recordings import FEED_STARTING

__all__ = ["LATE", "general_reason", "says_waiting"]

LATE = "the exchange's messages arrive 3 s late or more"
_PREFIX = re.compile(r"^(?:UNAVAILABLE: |no book: |no connection to the exchange: )+")
_NUMBER = re.compile(r"(?<!http )\b\w*\d[\w.,]*")
_SEPARATORS = re.compile(r"[-/_]")


def general_reason(reason: str, ticker: str) -> str:
    """Return a key for grouping, which is not meant to be shown. An HTTP status stays a part of it."""
    text = _SEPARATORS.sub("", _PREFIX.sub("", reason)).lower()
    name = _SEPARATORS.sub("", ticker).lower()
    pair = name.rpartition(".")[0].partition(":")[0]
    for own in filter(None, (name, pair)):
        text = text.replace(own, "")
    return _NUMBER.sub("", text)


def says_waiting(reason: str) -> bool:
    """Return whether a reason names only a step of a feed's start, and not why it had to start again."""
    return _PREFIX.sub("", reason).startswith((FEED_STARTING, "connecting", "waiting for"))
