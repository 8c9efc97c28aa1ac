"""What a node knows of its cluster."""

from __future__ import annotations

from dataclasses import dataclass

__all__ = ["Member", "Status"]


@dataclass(frozen=True, slots=True)
class Member:
    """One node. Only the leader knows how many committed entries it lacks (``lag``) and how long it has been silent."""

    id: int
    address: str
    is_voter: bool
    lag: int | None = None
    silent_ns: int | None = None


@dataclass(frozen=True, slots=True)
class Status:
    """One node's view.

    Attributes:
        role: ``leader``, ``follower``, ``candidate``, ``learner`` or ``wedged``.
        leader: its address, if known.
        commit, applied, snapshot: log indexes.
        refused, last_refusal: connections with a wrong secret, cluster or protocol.
    """

    cluster: str
    id: int
    role: str
    term: int
    leader: str | None
    commit: int
    applied: int
    snapshot: int
    refused: int
    last_refusal: str
    members: tuple[Member, ...]
