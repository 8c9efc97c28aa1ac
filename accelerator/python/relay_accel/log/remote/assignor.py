"""Divides partitions among the members of a group, cooperatively (KIP-429); no I/O."""

from __future__ import annotations

from collections.abc import Mapping

__all__ = ["Assignment", "assign"]

Assignment = dict[str, list[int]]


def assign(members: Mapping[str, Assignment], counts: Mapping[str, int]) -> dict[str, Assignment]:
    """Return each member's partitions, given what it owns of each topic that it subscribes to.

    A partition that has to move is first left unassigned. Its owner revokes it and rejoins, and the next rebalance
    assigns it.
    """
    result: dict[str, Assignment] = {member: {} for member in members}
    for topic, count in sorted(counts.items()):
        owners = {index: member for member, owned in members.items() for index in owned.get(topic, ())}
        free = [index for index in range(count) if index not in owners]
        ranked = sorted(
            (-len(owned[topic]), sum(map(len, result[member].values())), member)
            for member, owned in members.items()
            if topic in owned
        )
        for rank, (_, _, member) in enumerate(ranked):
            share = count // len(ranked) + (rank < count % len(ranked))
            kept = [index for index in members[member][topic] if index < count and owners[index] == member][:share]
            result[member][topic], free = sorted(kept + free[: share - len(kept)]), free[share - len(kept) :]
    return result
