"""Whether the newest state of a feed may be published as the present one."""

from __future__ import annotations

from typing import Any

from ingestors.feeds.engine.proof import ConnectionProof

__all__ = ["StateDoubt"]


class StateDoubt:
    """Follows the proof of the connection that carries the states. Events have none, and are never in doubt.

    Attributes:
        reason: why the last published message may not be the present state; empty while it is.
        ended: why the market no longer exists, if so.
        withheld: the newest state that came during the doubt.
    """

    def __init__(self) -> None:
        self.proof: ConnectionProof | None = None
        self.reason = ""
        self.ended = ""
        self.withheld: Any = None

    @property
    def is_only_backlog(self) -> bool:
        """Whether messages were read on time and have waited only here, so that their times of receipt are right."""
        return not self.ended and self.proof is not None and self.proof.is_read_promptly

    def notice(self) -> None:
        """Take a doubt that has begun since the last check. Only :meth:`check` ends one."""
        if self.proof is not None:
            self.reason = self.reason or self.proof.doubt

    def follow(self, proof: ConnectionProof) -> None:
        """Go by this connection from now on."""
        self.proof = proof
        self.reason = self.ended or proof.doubt

    def check(self, monotonic_ns: int, ended: str) -> Any:
        """Update :attr:`reason`. Once the doubt has ended, return the state that was withheld, or None."""
        self.ended = ended
        self.reason = ended or ("" if self.proof is None else self.proof.check(monotonic_ns))
        if self.reason:
            return None
        state = self.withheld
        self.withheld = None
        return state
