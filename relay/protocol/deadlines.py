"""The deadlines of live feeds that depend on each other, in ingestors and the manager. Times are in nanoseconds."""

from __future__ import annotations

from itertools import pairwise

from relay.model.periods import SECOND_NS

READ_DELAY_NS = SECOND_NS // 10
"""How long a busy connection's successor waits, so that its messages are repeats by then."""
SKEW_NS = SECOND_NS // 2
"""The exchange may send a message this much later on one connection than on another."""
PING_AFTER_NS = 1_200_000_000
"""A silent connection is pinged. The heartbeats of Kraken and Coinbase, one a second, make that needless."""
PROMPT_NS = 2_250_000_000
"""A stale connection must be less late than this, so that a link near the limit does not flap."""
STALE_NS = 2_750_000_000
"""A connection that is so late or silent is stale. That leaves a quarter second to tell the user within three."""
REPLACED_NS = 3 * SECOND_NS
"""How long a connection's messages wait for the one that it replaces."""
DRAIN_MAX_NS = 120 * SECOND_NS
"""How long they wait while that one is late, and still delivers."""
FAR_BEHIND_NS = 5 * SECOND_NS
"""A connection that stays so late is replaced."""
CATCH_UP_NS = 5 * SECOND_NS
"""For so long after a pause of the process, silence and delay say nothing about a connection."""
QUIET_MARGIN_NS = 5 * SECOND_NS
"""How long the exchange may take to send an update of a book."""

KEEPALIVE_NS = SECOND_NS * 2 // 5
"""An ingestor that has or is a standby sends the manager some heartbeat this often."""
PRESENT_NS = SECOND_NS
"""A standby takes over only if its ingestor was heard within this time."""
GONE_NS = 2 * SECOND_NS
"""The standbys take over from an ingestor that is silent for so long."""
WORK_HEARTBEAT_NS = 5 * SECOND_NS
"""Between two heartbeats of a job."""
LEASE_NS = 15 * SECOND_NS
"""Unless the manager's settings say otherwise."""
HOLD_NS = 30 * SECOND_NS
"""How long a shadow keeps messages."""

IN_USE_HEARTBEAT_NS = 5 * SECOND_NS
"""As ``IDLE_HEARTBEAT_NS``, for the trades of a subscriber or a trigger."""
IDLE_HEARTBEAT_NS = 10 * SECOND_NS
"""Between two heartbeats of a feed when nobody waits for them, in a process with many feeds."""
RELEASE_NS = 35 * SECOND_NS
"""How long a released feed waits to pass its successor's start: for an idle connection's ping, or a quiet row."""
RESTART_NS = 180 * SECOND_NS
"""A feed that does not work for so long gets a new attempt. That is the last remedy, after the ingestor's own."""

ORDERS = {
    "a successor that waits is no later than any connection may be": (READ_DELAY_NS, SKEW_NS),
    "a connection answers a ping before it is stale": (PING_AFTER_NS, PROMPT_NS, STALE_NS),
    "a replaced connection that holds messages back is stale before the wait for it ends": (STALE_NS, REPLACED_NS),
    "a connection is stale before it is replaced for its delay": (STALE_NS, FAR_BEHIND_NS),
    "a book is called quiet only for time that the staleness check would have covered": (STALE_NS, QUIET_MARGIN_NS),
    "one lost keepalive moves no feed, and a standby is sooner than a lease": (
        2 * KEEPALIVE_NS,
        PRESENT_NS,
        GONE_NS,
        LEASE_NS,
    ),
    "one lost heartbeat ends no lease": (2 * WORK_HEARTBEAT_NS, LEASE_NS),
    "a shadow holds all since the last logged position of a dead attempt": (WORK_HEARTBEAT_NS + LEASE_NS, HOLD_NS),
    "an idle book can prove its quiet time for a release": (IDLE_HEARTBEAT_NS + QUIET_MARGIN_NS, RELEASE_NS),
    "a release ends before the watchdog acts": (RELEASE_NS, RESTART_NS),
}
"""By reason, times that must ascend."""

for _reason, _times_ns in ORDERS.items():
    if any(earlier >= later for earlier, later in pairwise(_times_ns)):
        raise AssertionError(f"expected ascending deadlines, so that {_reason}; got {_times_ns}")
