"""Released names of classes that scripts use to drive the simulated exchange or an adapter."""

from __future__ import annotations

__all__ = []


_ALIASES = {
    "Bar": "FetchedBar",
    "Fault": "HttpFault",
    "Outcome": "CallOutcome",
    "Pace": "ReplayPace",
    "SocketLimits": "SessionLimits",
}


def add_aliases(namespace: dict[str, object]) -> None:
    """Give the renamed classes of a module their released names too."""
    namespace.update({old: namespace[new] for old, new in _ALIASES.items() if new in namespace})
