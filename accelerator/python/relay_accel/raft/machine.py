"""The interface of a replicated state machine, and its recovery without a cluster."""

from __future__ import annotations

import os
from typing import Protocol

from relay_accel._raft import read_folder
from relay_accel.raft.arguments import check_bytes, holds_node
from relay_accel.raft.errors import invalid

__all__ = ["StateMachine", "recover", "snapshot_of"]


class StateMachine[T](Protocol):
    """The application state that Raft replicates.

    Methods are never called concurrently; an exception stops the node.
    """

    def apply(self, command: bytes, /) -> T:
        """Carry out a command, deterministically: no clock, no random numbers. Return a refusal, do not raise it."""

    def snapshot(self) -> bytes:
        """Return the whole state."""

    def restore(self, snapshot: bytes, /) -> None:
        """Replace the whole state."""


def recover(machine: StateMachine[object], folder: str | os.PathLike[str]) -> None:
    """Load a stopped node's state without its cluster, to recover when a majority is permanently lost.

    The whole log is applied, committed or not. Only the last leader is sure to hold every acknowledged command.
    """
    if not holds_node(folder):
        raise invalid(f"expected a node's files in {folder}, found none; check the path")
    snapshot, commands = read_folder(folder)
    if snapshot is None:
        raise invalid(f"{folder} never received its cluster's state; use another member's folder")
    machine.restore(snapshot)
    for command in commands:
        machine.apply(command)


def snapshot_of(machine: StateMachine[object]) -> bytes:
    """Return the machine's state, which must be bytes."""
    state = machine.snapshot()
    check_bytes("snapshot() to return", state)
    return state
