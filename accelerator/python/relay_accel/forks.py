"""Detects use of an object in a forked child."""

from __future__ import annotations

import os

__all__ = ["Owner"]

_forks = [0]


def _count_fork() -> None:
    _forks[0] += 1


os.register_at_fork(after_in_child=_count_fork)


class Owner:
    """Detects use of a handle after a fork. Check before locking, since a child may inherit a lock that is held."""

    __slots__ = ("_forks", "_what")

    def __init__(self, what: str) -> None:
        self._forks, self._what = _forks[0], what

    @property
    def is_current(self) -> bool:
        """Whether this process opened the handle; False in a forked child."""
        return self._forks == _forks[0]

    def check(self) -> None:
        """Raise RuntimeError in a forked child."""
        if self._forks != _forks[0]:
            raise RuntimeError(f"this {self._what} belongs to the parent process; open one after the fork")
