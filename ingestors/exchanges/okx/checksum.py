"""The checksum that OKX's books had before their updates were numbered."""

from __future__ import annotations

import zlib
from itertools import zip_longest

from relay.model.books.levels import PriceLevels
from relay.model.scaled import from_scaled, plain_text

__all__ = ["checksum_of"]


def checksum_of(levels: PriceLevels) -> int:
    """Return the CRC-32 of the best 25 bids and asks, alternating and without trailing zeros."""
    pairs = zip_longest(levels.side(False, 0, 25), levels.side(True, 0, 25))
    numbers = (
        one
        for pair in pairs
        for level in filter(None, pair)
        for one in map(from_scaled, level, levels.decimals, strict=False)
    )
    return zlib.crc32(":".join(map(plain_text, numbers)).encode())
