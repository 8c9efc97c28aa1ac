"""Leases that let only one Spark driver run each job."""

from __future__ import annotations

from relay.protocol.v1 import work_pb2

__all__ = ["DriverLeases"]

_LEASES_MAX = 64
_NAME_MAX = 128


class DriverLeases:
    """Answers ``LeaderQuery``.

    Leases are not stored. For one lease time after its start, a leader grants only renewals: by then every lease of
    its predecessor has been renewed or has expired.
    """

    def __init__(self, *, term: int, lease_ns: int, now_ns: int) -> None:
        self._term = term
        self._lease_ns = lease_ns
        self._open_ns = now_ns + lease_ns
        self._leases: dict[str, tuple[str, int]] = {}

    def answer(self, query: work_pb2.LeaderQuery, *, now_ns: int) -> work_pb2.LeaderReply:
        """Grant all of the leases that are asked for, or none."""
        reply = work_pb2.LeaderReply(is_leader=True, term=self._term, sent_at=query.sent_at)
        self._leases = {
            name: (holder, until_ns)
            for name, (holder, until_ns) in self._leases.items()
            if until_ns > now_ns and not (query.release and holder == query.holder)
        }
        names = set(query.leases)
        fits = len(names | set(self._leases)) <= _LEASES_MAX and all(
            0 < len(text) <= _NAME_MAX for text in (query.holder, *names)
        )
        is_free = all(holder == query.holder for name, (holder, _) in self._leases.items() if name in names)
        if names and fits and is_free and (query.is_renewal or now_ns >= self._open_ns):
            self._leases |= dict.fromkeys(names, (query.holder, now_ns + self._lease_ns))
            reply.lease_ms = self._lease_ns // 10**6
        return reply
