"""Finds the reason for a process's failure in its output."""

from __future__ import annotations

import json
import re

__all__ = ["error_count", "failure_reason"]

_ERROR = re.compile(r"^(relay: |error\b|Caused by: |[\w.$]*(Error|Exception)\b)| (ERROR|FATAL) ", re.IGNORECASE)
_CHARACTERS_MAX = 1_000


def failure_reason(output: str) -> str:
    """Return the last error in the output of a Python or Java process, or else say that there is none."""
    lines = _nonblank_lines(output)
    if not lines:
        return "it printed nothing"
    errors = (error for line in reversed(lines) if (error := _extract_error_text(line)))
    return next(errors, f"it reported no error; its last line was: {lines[-1]}")[:_CHARACTERS_MAX]


def error_count(output: str) -> int:
    """Return the number of error lines in a process's output."""
    return sum(1 for line in _nonblank_lines(output) if _extract_error_text(line))


def _nonblank_lines(output: str) -> list[str]:
    return [line for line in output.splitlines() if line.strip()]


def _extract_error_text(line: str) -> str:
    try:
        event = json.loads(line)
    except ValueError:
        return line.removeprefix("relay: ") if _ERROR.search(line) and not line[0].isspace() else ""
    if not isinstance(event, dict) or event.get("level") not in ("error", "critical"):
        return ""
    return str(event.get("error") or str(event.get("exception", "")).rpartition("\n")[2] or event.get("event"))
