"""Whether the accelerator or the library reads a frame, the same messages arrive, however the bytes are cut."""

import asyncio
import base64
import hashlib
import re
import time
from contextlib import nullcontext
from random import Random

import pytest
import uvloop

from ingestors.feeds.live_socket import LiveSocket, SocketBounds, open_socket
from tests.support.processes import eventually
from tests.support.tls import certificate, over_tls

split_frames = pytest.importorskip("relay_accel._ticks").split_frames

SIZES = (0, 1, 125, 126, 127, 300, 300, 300, 65_535, 65_536, 200_000)
TEXT, BINARY, PING, PONG, CLOSE, FINAL = 1, 2, 9, 10, 8, 0x80


def frame(first, payload):
    if len(payload) < 126:
        return bytes([first, len(payload)]) + payload
    length = b"\x7e" + len(payload).to_bytes(2) if len(payload) < 2**16 else b"\x7f" + len(payload).to_bytes(8)
    return bytes([first]) + length + payload


def traffic(random):
    """Return frames, and what their receiver should be told."""
    frames, told = [], []
    for number in range(600):
        message = random.randbytes(random.choice(SIZES) if random.random() < 0.1 else random.randrange(200))
        chance = random.random()
        if chance < 0.02:
            frames += [frame(TEXT, message[:3]), frame(FINAL | PING, b""), frame(FINAL, message[3:])]
        elif chance < 0.04:
            frames.append(frame(FINAL | PONG, b"%d" % number))
            told.append(number)
            continue
        else:
            frames.append(frame(FINAL | random.choice((TEXT, BINARY)), message))
        told.append(message)
    return frames, told


class Owner:
    def __init__(self):
        self.told = []
        self.ending = None

    def socket_opened(self, number, socket):
        pass

    def socket_messages(self, number, messages, received_ns):
        self.told += messages

    def socket_alive(self, number, received_ns):
        pass

    def socket_pong(self, number, ping_number, received_ns):
        self.told.append(ping_number)

    def socket_ended(self, number, text):
        self.ending = text


async def received(parts, bounds, pem=None):
    """Send the parts one after another, and return the owner and how many frames the library has read."""

    async def serve(reader, writer):
        key = re.search(rb"(?i)sec-websocket-key: (\S+)", await reader.readuntil(b"\r\n\r\n"))[1]
        accept = base64.b64encode(hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest())
        writer.write(b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n")
        writer.write(b"Sec-WebSocket-Accept: %b\r\n\r\n" % accept)
        for part in parts:
            writer.write(part)
            for _ in range(6):
                await asyncio.sleep(0)
        await reader.read()
        writer.close()

    class Counting(LiveSocket):
        frames = 0

        def on_ws_frame(self, transport, frame):
            self.frames += 1
            super().on_ws_frame(transport, frame)

    owner = Owner()
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        async with over_tls(port, pem) if pem else nullcontext(f"http://127.0.0.1:{port}") as url:
            socket = Counting(1, owner, wall_ns=time.time_ns, bounds=bounds)
            assert await open_socket(socket, url.replace("http", "ws", 1), wall_ns=0, bounds=bounds) is None
            await eventually(lambda: owner.ending, what="the end")
    return owner, socket.frames


@pytest.mark.parametrize("is_tls", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_every_message_arrives_once_and_in_order(seed, is_tls, tmp_path, monkeypatch):
    random = Random(seed)
    frames, told = traffic(random)
    parts = [b""]
    for one in [*frames, frame(FINAL | CLOSE, b"\x03\xe8bye")]:
        cut = random.choice((None, None, 0, 0, 1, 3, len(one) // 2))
        parts[-1] += one[:cut]
        parts += [] if cut is None else [one[cut:]]
    pem = certificate(tmp_path) if is_tls else None
    if is_tls:
        monkeypatch.setenv("SSL_CERT_FILE", str(pem))
    owner, by_library = uvloop.run(received(parts, SocketBounds(), pem))
    assert owner.told == told
    assert owner.ending == "closed by the exchange with 1000 bye"
    assert 0 < by_library < len(frames)


def test_a_burst_returns_to_the_accelerator_although_no_read_ends_between_two_frames():
    messages = [b"%099d" % number for number in range(2_000)]
    frames = [frame(FINAL | TEXT, message) for message in messages]
    frames.insert(5, frame(FINAL | PING, b""))
    burst = b"".join([*frames[3:], frame(FINAL | CLOSE, b"")])
    step = 10 * len(frames[0])
    parts = [*frames[:3], *(burst[at : at + step] for at in range(0, len(burst), step))]
    owner, by_library = uvloop.run(received(parts, SocketBounds()))
    assert owner.told == messages
    assert by_library <= 5


@pytest.mark.parametrize(
    "breach", [frame(FINAL | TEXT, bytes(2_000)), frame(FINAL | 0x40 | TEXT, b"x"), b"\x81\x81mask!"]
)
def test_a_frame_that_is_too_large_compressed_or_masked_ends_the_connection(breach):
    parts = [frame(FINAL | TEXT, b"one"), frame(FINAL | TEXT, b"two"), breach]
    owner, _ = uvloop.run(received(parts, SocketBounds(message_bytes_max=1_000)))
    assert owner.told == [b"one", b"two"]


def test_any_bytes_give_only_messages_that_lie_in_them():
    random = Random(1)
    for _ in range(20_000):
        data = bytes(random.choices((0, 1, 2, 3, 126, 127, 0x81, 0x81, 0x82, 0xFF), k=random.randrange(12)))
        messages, end, _ = split_frames(data, 200)
        assert 2 * len(messages) + sum(map(len, messages)) <= end <= len(data)
        assert split_frames(data[:end], 200) == (messages, end, False)
