"""A real Aeron media driver exchanges messages with us: with loss, fragments, term wraps and restarts."""

from __future__ import annotations

import importlib
import random
import subprocess
from pathlib import Path

import pytest

from benchmarks.accelerator.java_peer import AERON, OPENED, MissingPeerError, compile_java
from tests.support.accelerator import accelerator
from tests.support.lossy_path import LOOPBACK, LossyPath
from tests.support.processes import free_port, wait_until

accelerator()
net = importlib.import_module("relay_accel.net")
SHORT, LONG = (1 << 16, 300), (1 << 20, 2_000)
"""Term length and messages: enough to go round Aeron's three terms."""
sizes = pytest.mark.parametrize("size", [SHORT, pytest.param(LONG, marks=pytest.mark.release)])
losses = pytest.mark.parametrize("loss", [0, 0.01, 0.05])
casts = pytest.mark.parametrize("is_multicast", [False, True])


class Aeron:
    def __init__(self, class_path: str, folder: Path) -> None:
        options = [*OPENED, "-XX:TieredStopAtLevel=1", "-Xmx512m", "-cp", class_path]
        self._command, self._file = ["java", *options, "AeronPeer", folder / "driver"], folder / "messages"
        self.start()

    def start(self):
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(self._command, stdin=pipe, stdout=pipe, text=True)

    def kill(self):
        self._process.kill()
        self._process.communicate()

    def do(self, command, meanwhile=lambda: None):
        print(command, file=self._process.stdin, flush=True)
        result = meanwhile()
        assert self._process.stdout.readline() == "ok\n"
        return result

    def sends_to(self, subscription, size=SHORT):
        sent = messages(*size)
        self._file.write_text("".join(f"{message.hex()}\n" for message in sent))
        wait_until(lambda: any(event.kind == "joined" for event in subscription.events()), what="the image")
        assert self.do(f"send {self._file}", lambda: [subscription.get(timeout=60) for _ in sent]) == sent

    def receives_from(self, publication, size=SHORT):
        sent = messages(*size)
        self.do(f"joined {publication.state().session_id}")
        self.do(f"receive {len(sent)} {self._file}", lambda: [publication.put(one, timeout=60) for one in sent])
        assert list(map(bytes.fromhex, self._file.read_text().splitlines())) == sent


def messages(term_length, count):
    dice = random.Random(count)
    lengths = [0, 1, 64, 1376, 1377, 1440, 1441, term_length // 8]
    return [dice.randbytes(dice.choice([*lengths, dice.randrange(3000)])) for _ in range(count)]


def channel(address, term_length=SHORT[0]):
    group = f"|interface={LOOPBACK}" if address.startswith("239.") else ""
    return f"aeron:udp?endpoint={address}|term-length={term_length}{group}"


def publication(address, term_length=SHORT[0], **options):
    return net.Publication(
        address, term_length=term_length, interface=LOOPBACK, flow_control="min", linger=0, **options
    )


@pytest.fixture(scope="module")
def driver(tmp_path_factory):
    folder = tmp_path_factory.mktemp("aeron")
    try:
        class_path = compile_java(
            [Path(__file__).with_name("AeronPeer.java")], AERON.jar(fetch=True), folder / "classes"
        )
    except MissingPeerError as missing:
        pytest.skip(str(missing))
    running = Aeron(class_path, folder)
    yield running
    running.kill()


@pytest.fixture
def aeron(driver):
    yield driver
    driver.do("close")
    driver.do("check")


@sizes
@losses
@casts
def test_aeron_receives_our_stream(aeron, is_multicast, loss, size):
    with LossyPath(loss, is_multicast=is_multicast) as path, publication(path.entrance, size[0]) as ours:
        aeron.do(f"subscribe {channel(path.exit)}")
        aeron.receives_from(ours, size)
        assert ours.counts()["invalid"] == 0
        assert ours.counts()["retransmits"] or not loss


@sizes
@losses
@casts
def test_we_receive_aerons_stream_and_its_end(aeron, is_multicast, loss, size):
    with LossyPath(loss, is_multicast=is_multicast) as path, net.Subscription(path.exit, interface=LOOPBACK) as ours:
        aeron.do(f"publish {channel(path.entrance, size[0])}")
        aeron.sends_to(ours, size)
        aeron.do("close")
        with pytest.raises(EOFError):
            ours.get(timeout=60)
        assert ours.counts()["invalid"] == 0
        assert ours.counts()["naks_sent"] or not loss


@pytest.mark.parametrize("host", [LOOPBACK, pytest.param("239.255.77.1", marks=pytest.mark.release)])
def test_either_side_restarts(aeron, host):
    there, back = f"{host}:{free_port()}", f"{host}:{free_port()}"

    def open_aeron():
        aeron.do(f"subscribe {channel(there)}")
        aeron.do(f"publish {channel(back)}")

    open_aeron()
    with publication(there) as sending, net.Subscription(back, interface=LOOPBACK) as receiving:
        aeron.receives_from(sending)
        aeron.sends_to(receiving)
    with publication(there) as sending, net.Subscription(back, interface=LOOPBACK) as receiving:
        aeron.receives_from(sending)
        aeron.sends_to(receiving)
        aeron.kill()
        aeron.start()
        open_aeron()
        aeron.receives_from(sending)
        aeron.sends_to(receiving)


def test_receivers_join_a_dynamic_publication(aeron):
    with publication([], bind=f"{LOOPBACK}:0", dynamic=True) as ours:
        aeron.do(f"subscribe {channel(f'{LOOPBACK}:0')}|control={ours.address}|control-mode=dynamic")
        aeron.receives_from(ours)
    control = f"{LOOPBACK}:{free_port()}"
    aeron.do(f"publish aeron:udp?control={control}|control-mode=dynamic|term-length=65536")
    with net.Subscription(f"{LOOPBACK}:0", control=control, congestion_control=True) as ours:
        aeron.sends_to(ours)
        wait_until(lambda: ours.state().images[0].round_trip_ns, what="Aeron to echo a probe")
