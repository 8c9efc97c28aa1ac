"""Removes control codes, and the secrets that this process has loaded, from text that it is about to show."""

from __future__ import annotations

import json
import re
from urllib.parse import quote, quote_plus

__all__ = ["escape_control_codes", "redact", "remember_secret"]

_MASK = "***"
_LENGTH_MIN = 8
"""Masking a shorter secret would also garble ordinary words and numbers."""
_URL_PASSWORD = re.compile(r"(://[^\s/:@\"]{0,200}:)[^\s/@\"]{1,500}@")
_secrets: set[str] = set()


def remember_secret(secret: str) -> None:
    """Mask this value from now on, also in its JSON, URL and ``repr`` spellings."""
    if len(secret) >= _LENGTH_MIN:
        # repr escapes a single quote only if the surrounding text has a double one.
        in_quotes = repr(f'"{secret}')[2:-1]
        for spelling in (secret, quote(secret, safe=""), quote_plus(secret), repr(secret)[1:-1], in_quotes):
            _secrets.update((spelling, json.dumps(spelling)[1:-1]))


def escape_control_codes(text: str) -> str:
    """Escape control codes in text for a terminal, because the text may quote an untrusted file."""
    return "".join(one if one.isprintable() or one == "\n" else ascii(one)[1:-1] for one in text)


def redact(text: str) -> str:
    """Mask known secrets, and passwords in URLs."""
    for secret in sorted(_secrets, key=len, reverse=True):
        text = text.replace(secret, _MASK)
    return _URL_PASSWORD.sub(rf"\1{_MASK}@", text)
