"""A process that the supervisor runs."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

__all__ = ["ProcessSpec", "guarded", "part_title"]


@dataclass(frozen=True, slots=True)
class ProcessSpec:
    """How to start, check and stop one process of the platform.

    Attributes:
        name: identifies the process in JSON, and to a later release that replaces it.
        ready_url: answers 200 when the process is ready; empty if ``ready_port`` is used instead.
        ready_port: TCP port that is open when the process is ready.
        environment: variables that are added to the supervisor's own.
        stop_rank: processes of a lower rank are stopped first.
        hands_over: true for an ingestor, which hands its feeds over on the first signal and stops on the second.
        is_kept: ``relay restart`` leaves the process running.
    """

    name: str
    command: Sequence[str]
    ready_url: str = ""
    ready_port: int = 0
    environment: Mapping[str, str] = field(default_factory=dict)
    stop_rank: int = 0
    hands_over: bool = False
    is_kept: bool = False

    @property
    def title(self) -> str:
        """The process's name in messages and in its log file's name."""
        return part_title(self.name)


def part_title(name: str) -> str:
    """Return a process's display name. The process that runs all jobs is "history" in JSON, for compatibility."""
    return "jobs" if name == "history" else name


def guarded(*command: str, parent_pid: int | None = None, disk: Path | None = None) -> tuple[str, ...]:
    """Return a command line that ends the program when its parent, by default this process, dies.

    Args:
        disk: the program never runs while this folder's disk is full.
    """
    options = () if disk is None else ("--disk", str(disk))
    return (sys.executable, "-m", "relay.supervisor.guard", *options, str(parent_pid or os.getpid()), *command)
