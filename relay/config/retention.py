"""The setting ``keep_days``."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator, Field

from relay.model.kinds.registry import GAP, KINDS, kind_name, kind_word
from relay.protocol.recordings import BARS

__all__ = ["RetentionDays"]


def _validate_kind_names(days: dict[str, int]) -> dict[str, int]:
    kinds = [*(name for name in KINDS if name != GAP.name), BARS]
    named = {kind_name(word): count for word, count in days.items()}
    if len(named) < len(days):
        raise ValueError(f"expected each data kind once, got {', '.join(days)}")
    if unknown := [name for name in named if name not in kinds]:
        raise ValueError(f"expected the data kinds {', '.join(map(kind_word, kinds))}, got {unknown[0]!r}")
    return named


RetentionDays = Annotated[dict[str, Annotated[int, Field(ge=1, le=36_500)]], AfterValidator(_validate_kind_names)]
