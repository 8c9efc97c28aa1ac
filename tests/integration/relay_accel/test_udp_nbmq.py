"""Our sockets exchange messages with the published nbmq crate: all four kinds, either side bound."""

from __future__ import annotations

import importlib
import random
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.accelerator import accelerator
from tests.support.lossy_path import LOOPBACK, LossyPath
from tests.support.processes import free_port, wait_until

accelerator()
net = importlib.import_module("relay_accel.net")
pytestmark = [
    pytest.mark.release,
    pytest.mark.skipif(not shutil.which("cargo"), reason="needs cargo to build the nbmq crate"),
]
DICE = random.Random(1)
RESENDS = 1_000
"""The default gives a message up after two seconds, for which a busy machine can hold the peer."""


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    target = tmp_path_factory.mktemp("nbmq")
    # The crate fills a buffer of the whole message for each frame. Unoptimized, it cannot keep up with the resends.
    build = ["cargo", "build", "--quiet", "--release", "--locked", "--target-dir", target]
    subprocess.run(build, cwd=Path(__file__).with_name("nbmq_peer"), check=True)
    return target / "release" / "nbmq-peer"


@pytest.fixture
def crate(program, tmp_path):
    @contextmanager
    def start(*arguments):
        log = tmp_path / "received"
        with (
            log.open("wb") as output,
            subprocess.Popen(
                [program, *arguments], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=output
            ) as process,
        ):
            wait_until(log.read_bytes, what="the peer to start")
            yield process.stdin, log
            process.kill()

    return start


def tick_until(socket, condition):
    return wait_until(lambda: socket.tick() == 0 and condition(), what="the peer")


def exchange(ours, theirs):
    pipe, log = theirs
    tick_until(ours, lambda: any(event.kind == "connected" for event in ours.events()))
    heartbeats = ours.counts()["heartbeats"]
    tick_until(ours, lambda: ours.counts()["heartbeats"] > heartbeats)
    # Without acknowledgements, a message has to fit the crate's socket buffer.
    for lengths in ([8], [466, 467, 1], [100_000 if isinstance(ours, net.SafeDealer) else 30_000, 5]):
        parts = [DICE.randbytes(length).hex()[:length].encode() for length in lengths]
        line = b" ".join(parts) + b"\n"
        if hasattr(ours, "send"):
            assert ours.send(parts) == 0
            tick_until(ours, lambda line=line: line in log.read_bytes() and not ours.pending())
        if hasattr(ours, "recv"):
            pipe.write(line)
            pipe.flush()
            assert tick_until(ours, ours.recv) == parts
    assert (ours.counts()["invalid"], ours.counts()["losses"]) == (0, 0)


PAIRS = [("Dealer", "Dealer"), ("SafeDealer", "SafeDealer"), ("Radio", "Dish"), ("Dish", "Radio")]


@pytest.mark.parametrize(("our_kind", "their_kind"), PAIRS)
def test_the_crate_connects_to_us_and_again_after_our_restart(crate, our_kind, their_kind):
    kind, address = getattr(net, our_kind), f"{LOOPBACK}:{free_port()}"
    with kind.bind(address, safe_resend_limit=RESENDS) as first, crate(their_kind, "connect", address) as theirs:
        exchange(first, theirs)
        first.close()
        with kind.bind(address, safe_resend_limit=RESENDS) as second:
            exchange(second, theirs)


@pytest.mark.parametrize(("our_kind", "their_kind"), PAIRS)
def test_we_connect_to_the_crate_and_again_after_its_restart(crate, our_kind, their_kind):
    address = f"{LOOPBACK}:{free_port()}"
    with crate(their_kind, "bind", address) as theirs:
        ours = getattr(net, our_kind).connect(address, peer_heartbeat_ivl=0.1, safe_resend_limit=RESENDS)
        exchange(ours, theirs)
    with ours, crate(their_kind, "bind", address) as theirs:
        exchange(ours, theirs)


@pytest.mark.parametrize("loss", [0.01, 0.05])
def test_safe_dealers_repair_loss(crate, loss):
    with (
        LossyPath(loss) as path,
        net.SafeDealer.bind(path.exit, safe_resend_limit=RESENDS) as ours,
        crate("SafeDealer", "connect", path.entrance) as theirs,
    ):
        exchange(ours, theirs)
        assert path.dropped
