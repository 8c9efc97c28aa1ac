"""A counter that survives the loss of its leader. In production each node runs on a machine of its own."""

import sys
import tempfile

from relay_accel.raft import Node


class Counter:
    """Any class with these three methods can be replicated."""

    value = 0

    def apply(self, command: bytes) -> int:
        """Runs on every node, in the same order."""
        self.value += int(command)
        return self.value

    def snapshot(self) -> bytes:
        """Return the state."""
        return b"%d" % self.value

    def restore(self, snapshot: bytes) -> None:
        """Replace the state."""
        self.value = int(snapshot)


addresses = sys.argv[1:] or ["127.0.0.1:5701", "127.0.0.1:5702", "127.0.0.1:5703"]
with tempfile.TemporaryDirectory() as folder:
    nodes = [
        Node(Counter(), f"{folder}/{n}", address, join=addresses, bootstrap=n == 0, election_timeout=2)
        for n, address in enumerate(addresses)
    ]
    for node in nodes:
        node.wait_ready()
    print("first leader:", nodes[0].propose(b"40"))
    nodes.pop(0).close()
    print("next leader:", next(node for node in nodes if node.leader_term).propose(b"2"))
    for node in nodes:
        node.close(hand_over=False)
