"""Handovers as scripts: each line is an event, and after the arrow the role and what the feed was told."""

import pytest

from ingestors.feeds.engine.roles import Active, Ended, Shadow, Successor
from relay.protocol.v1.work_pb2 import FeedCut

S = 10**9


class Stage:
    """It is the role's feed and log, and both clocks. The feed's position is the number of its last message."""

    holds_from = None
    interruptions = 0
    is_stale = False
    is_interrupted = False
    is_direct = True

    def __init__(self, role):
        self.now_ns = S
        self.passed_ns = 0
        self.appended = self.logged = 0
        self.is_leased = self.has_all = True
        self.told = []
        self.role = role(self, self)

    def has_passed(self, wall_ns, subscribed_ns):
        return self.passed_ns > wall_ns

    def has_reached(self, from_ns):
        return True

    def can_repeat(self, mark):
        return self.has_all

    def place(self):
        return FeedCut(number=self.appended, is_whole=True)

    def cut(self, *, is_proved):
        is_whole = is_proved and not self.is_interrupted
        return FeedCut(number=self.appended, is_whole=is_whole) if self.is_leased else None

    def silence(self):
        self.told.append("silenced")

    def take_over(self, cut):
        self.told.append(f"goes on from {_named(cut)}")

    def has_logged(self, appended):
        return self.logged >= appended

    def play(self, event):
        """Return the role after an event, in the words of the scripts."""
        match event.split():
            case ["after", seconds, "s"]:
                self.now_ns += int(seconds) * S
                self.role = self.role.on_heartbeat(self.now_ns)
            case ["release", "for", attempt]:
                self.role = self.role.on_release(Successor(int(attempt), 0, self.now_ns), self.now_ns)
            case ["keep"]:
                self.role = self.role.on_release(None, self.now_ns).on_standby(None)
            case ["standby", attempt]:
                self.role = self.role.on_standby(Successor(int(attempt), 0, self.now_ns))
            case ["take", "over", "from", what, number]:
                self.role = self.role.on_take_over(FeedCut(number=int(number), is_whole=True, is_mark=what == "mark"))
            case ["disconnect"]:
                self.role = self.role.on_interruption()
                self.interruptions += 1
                self.is_interrupted = True
                self.role = self.role.on_change()
            case ["replaced"]:
                self.role = self.role.on_replaced()
            case _:
                self.change(event)
        return self.described()

    def change(self, event):
        match event.split():
            case ["subscribed"]:
                self.holds_from = 0
            case ["connection", "catches", "up"]:
                self.passed_ns = self.now_ns + 1
            case ["publish", "to", number]:
                self.appended = int(number)
            case ["log", "has", number]:
                self.logged = int(number)
            case ["doubt"]:
                self.is_stale = True
                self.role = self.role.on_change()
            case ["out", "of", "sequence"]:
                self.interruptions += 1
                self.is_interrupted = True
                self.role = self.role.on_change()
            case ["lease", "ends"]:
                self.is_leased = False
            case ["evict"]:
                self.has_all = False
            case _:
                raise ValueError(event)

    def described(self):
        role = self.role
        words = [type(role).__name__, *self.told]
        self.told.clear()
        if role.holds_from is not None:
            words.append("ready")
        if isinstance(role, Ended):
            words += [f"{_named(role.cut)} for {role.cut.successor}"] if role.cut else filter(None, [role.failure])
        elif (standby := role.reported_standby) is not None:
            words.append(f"relies on {standby.attempt}" + (f" from {_named(standby.mark)}" if standby.mark else ""))
        return ", ".join(words)


def _named(cut):
    return f"{'' if cut.is_whole else 'broken '}{'mark' if cut.is_mark else 'cut'} {cut.number}"


_WITH_A_MARK = """
    publish to 7
    standby 2
    after 1 s               -> Active
    connection catches up
    after 1 s               -> Active, relies on 2
    publish to 9
    after 1 s               -> Active, relies on 2
    log has 7
    after 1 s               -> Active, relies on 2 from mark 7
"""
PUBLISHERS = {
    "it leaves once its connection has passed the successor's start": """
        release for 2           -> Leaving
        publish to 90
        after 1 s               -> Leaving
        connection catches up
        after 1 s               -> Ended, cut 90 for 2
        keep                    -> Ended, cut 90 for 2
        replaced                -> Ended, cut 90 for 2
    """,
    "a repeated release does not put the deadline off": """
        release for 2
        after 34 s              -> Leaving
        release for 2
        after 1 s               -> Ended, broken cut 0 for 2
    """,
    "another successor must be passed anew": """
        release for 2
        after 1 s
        connection catches up
        keep                    -> Active
        after 40 s              -> Active
        release for 3
        after 1 s               -> Leaving
        connection catches up
        after 1 s               -> Ended, cut 0 for 3
    """,
    "without a connection it has nothing to wait for": """
        release for 2
        disconnect              -> Leaving
        after 1 s               -> Ended, broken cut 0 for 2
    """,
    "without a lease it names no cut": """
        release for 2
        lease ends
        after 40 s              -> Leaving
    """,
    "without a standby it recovers by itself": """
        disconnect              -> Active
        take over from cut 5    -> Active
    """,
    "it gives way before it is told of a disconnect": _WITH_A_MARK + "disconnect -> Ended, cut 9 for 2",
    "it gives way to a doubt": _WITH_A_MARK + "doubt -> Ended, cut 9 for 2",
    "after a loss the standby goes on from the mark": _WITH_A_MARK + "out of sequence -> Ended, mark 7 for 2",
    "after its lease it falls silent": _WITH_A_MARK + "lease ends \n disconnect -> Ended, silenced",
    "a standby that is taken back is not counted on": _WITH_A_MARK + "keep -> Active \n disconnect -> Active",
    "it keeps its standby while it leaves": _WITH_A_MARK + "release for 2 -> Leaving, relies on 2 from mark 7",
    "without a connection it gives way to a standby that it has not passed": """
        standby 2
        doubt                   -> Active
        disconnect              -> Ended, broken cut 0 for 2
    """,
}
_READY = """
    after 1 s               -> Shadow
    subscribed
    after 1 s               -> Shadow, ready
"""
SHADOWS = {
    "it continues the run": _READY + "take over from cut 90 -> Active, goes on from cut 90",
    "an interruption breaks it": _READY + "disconnect \n take over from cut 90 -> Active, goes on from broken cut 90",
    "it cannot repeat evicted rows": _READY + "evict \n take over from mark 7 -> Active, goes on from broken mark 7",
    "orders for a publisher do not concern it": _READY + "release for 3 -> Shadow, ready \n standby 3 -> Shadow, ready",
    "it is ready no more after a doubt, and ends if nobody stops it": _READY
    + """
        doubt
        after 1 s               -> Shadow
        after 29 s              -> Shadow
        after 1 s               -> Ended, the shadow was interrupted
        take over from cut 90   -> Ended, the shadow was interrupted
    """,
}


@pytest.mark.parametrize(
    ("role", "script"),
    [
        pytest.param(role, script, id=name)
        for role, scripts in ((Active, PUBLISHERS), (Shadow, SHADOWS))
        for name, script in scripts.items()
    ],
)
def test_script(role, script):
    stage = Stage(role)
    for line in filter(str.strip, script.splitlines()):
        event, arrow, expected = line.partition("->")
        found = stage.play(event.strip())
        assert not arrow or found == expected.strip(), line
