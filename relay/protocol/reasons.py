"""Groups feeds that fail for the same reason, although each error text names its own market, times and counts."""

from __future__ import annotations

import re
from functools import lru_cache

from relay.protocol.recordings import FEED_STARTING

__all__ = ["LATE", "is_startup_status", "reason_grouping_key"]

LATE = "the exchange's messages arrive 3 s late or more"
_PREFIX = re.compile(r"^(?:UNAVAILABLE: |no book: |no connection to the exchange: )+")
_NUMBER = re.compile(r"(?<!http )\b\w*\d[\w.,]*")
_CACHED_REASONS = 256
"""In an outage, thousands of feeds have the same few reasons."""


def reason_grouping_key(reason: str, ticker: str) -> str:
    """Return a grouping key, not for display: the reason without its ticker and numbers, except an HTTP status."""
    text = _normalized(reason)
    name = _without_separators(ticker)
    pair = name.rpartition(".")[0].partition(":")[0]
    for own in filter(None, (name, pair)):
        text = text.replace(own, "")
    return _without_numbers(text)


def is_startup_status(reason: str) -> bool:
    """Return whether a feed's status text only names a start-up step, such as "connecting", and no failure."""
    return _PREFIX.sub("", reason).startswith((FEED_STARTING, "connecting", "waiting for"))


@lru_cache(_CACHED_REASONS)
def _normalized(reason: str) -> str:
    return _without_separators(_PREFIX.sub("", reason))


@lru_cache(_CACHED_REASONS)
def _without_numbers(text: str) -> str:
    return _NUMBER.sub("", text)


def _without_separators(text: str) -> str:
    return text.replace("-", "").replace("/", "").replace("_", "").lower()
