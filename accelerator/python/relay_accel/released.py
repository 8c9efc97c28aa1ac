"""Aliases for released module paths that were renamed. Aliases of methods are in ``binding/src/released.rs``."""

from __future__ import annotations

import sys

from relay_accel import aio as waiting

__all__ = ["waiting"]

sys.modules["relay_accel.waiting"] = waiting
