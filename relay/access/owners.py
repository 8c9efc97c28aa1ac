"""Private ids embed a user tag (``mark``), so any process can find their owner without a lookup (spec 0026)."""

from __future__ import annotations

import hashlib
import uuid

__all__ = ["extract_owner_tag", "new_id", "owned_id", "user_id"]


def _format_owner_uuid(mark: str, tail: str) -> str:
    return f"{mark[:8]}-{mark[8:12]}-8{mark[12:]}-{tail}"


def extract_owner_tag(text: str) -> str:
    """Return the 15 hex digits that name the owner of a version 8 UUID; empty for any other text."""
    return text[:8] + text[9:13] + text[15:18] if len(text) == 36 and text[14] == "8" else ""


def new_id(mark: str) -> str:
    """Return a random id that embeds the user tag ``mark``; an ordinary UUID if the tag is empty."""
    random = str(uuid.uuid4())
    return _format_owner_uuid(mark, random[19:]) if mark else random


def owned_id(mark: str, chosen: str) -> str:
    """Map an id that the application chose to one that embeds the user tag ``mark``, deterministically."""
    if not mark or extract_owner_tag(chosen):
        return chosen
    return _format_owner_uuid(mark, str(uuid.UUID(bytes=hashlib.sha256(chosen.encode()).digest()[:16], version=4))[19:])


def user_id(mark: str) -> str:
    """Return the user's own UUID: the user tag, followed by zeros."""
    return _format_owner_uuid(mark or "0" * 15, "8000-000000000000")
