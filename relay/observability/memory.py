"""How much memory this process and its children may use, also inside a container or a systemd unit."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

import psutil

__all__ = ["cgroup_limit_bytes", "spare_memory_bytes", "tree_memory_bytes", "usable_memory_bytes"]


def tree_memory_bytes(pid: int | None) -> int:
    """Return the proportional memory of a process and its children, so that shared pages count once."""
    if pid is None:
        return 0
    try:
        root = psutil.Process(pid)
        return sum(process.memory_full_info().pss for process in (root, *root.children(recursive=True)))
    except psutil.Error:
        return 0


def usable_memory_bytes() -> int:
    """Return the machine's total memory, or its control group's limit.

    Unlike free memory, it is stable across starts.
    """
    total_bytes = int(psutil.virtual_memory().total)
    return min(total_bytes, cgroup_limit_bytes(Path("/proc/self/cgroup"), Path("/sys/fs/cgroup")) or total_bytes)


def spare_memory_bytes() -> int:
    """Return the memory that is currently available, capped at the control group's limit."""
    return min(int(psutil.virtual_memory().available), usable_memory_bytes())


def cgroup_limit_bytes(membership: Path, mounts: Path) -> int | None:
    """Return the lowest limit of a process's control group and those above it; None if there is none.

    Args:
        membership: has lines such as ``0::/system.slice/a.service`` (version 2) or ``4:memory:/docker/1f`` (version 1);
            see cgroups(7).
    """
    limits = []
    for path in _limit_files(membership, mounts):
        # Skip "max", which means no limit, and missing files: a container sees only its own group, mounted as the root.
        with suppress(OSError, ValueError):
            limits.append(int(path.read_text()))
    return min(limits, default=None)


def _limit_files(membership: Path, mounts: Path) -> Iterator[Path]:
    lines = []
    with suppress(OSError):
        lines = membership.read_text().splitlines()
    for line in lines:
        controllers, _, name = line.partition(":")[2].partition(":")
        group = PurePosixPath(name.lstrip("/"))
        for place in (group, *group.parents):
            if not controllers:
                yield mounts / place / "memory.max"
                yield mounts / place / "memory.high"
            elif "memory" in controllers.split(","):
                yield mounts / "memory" / place / "memory.limit_in_bytes"
