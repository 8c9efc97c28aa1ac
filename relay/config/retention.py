"""The setting ``keep_days``."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator, Field

from relay.protocol.kinds.registry import GAP, KINDS
from relay.protocol.recordings import BARS

__all__ = ["RetentionDays"]


def _known_kinds(days: dict[str, int]) -> dict[str, int]:
    kinds = [*(name for name in KINDS if name != GAP.name), BARS]
    days = {name.lower(): n for name, n in days.items()}
    if unknown := [name for name in days if name not in kinds]:
        raise ValueError(f"expected the data kinds {', '.join(kinds)}, got {unknown[0]!r}")
    return days


RetentionDays = Annotated[dict[str, Annotated[int, Field(ge=1, le=36_500)]], AfterValidator(_known_kinds)]
