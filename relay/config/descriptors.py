"""The limit on open file descriptors, which bounds a process's connections."""

from __future__ import annotations

__all__ = ["OWN_DESCRIPTORS", "allow_descriptors"]

OWN_DESCRIPTORS = 256
"""Descriptors that a server needs besides connections: its sockets, libzmq's, shared memory, wake-ups and files."""


def allow_descriptors(wanted: int) -> int:
    """Raise this process's soft limit of descriptors to ``wanted``, as far as the hard limit allows.

    Args:
        wanted: the number of file descriptors needed.

    Returns:
        The limit in force, or ``wanted`` if it is unlimited.
    """
    # Imported here because Windows has no ``resource`` module, and Windows clients import this package.
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return wanted
    best = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    if soft < best:
        resource.setrlimit(resource.RLIMIT_NOFILE, (best, hard))
    return max(soft, best)
