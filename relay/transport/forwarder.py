"""Forwards published messages from a socket to a publisher unchanged, checking each topic once."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import zmq
from zmq.backend import Socket as _Raw

from relay.errors import RetryableError
from relay.protocol.envelope import VERSION_FRAME
from relay.transport.broadcast import ClientBroadcast
from relay.transport.sockets import Socket
from relay.transport.topic_gate import TopicGate

if TYPE_CHECKING:
    import relay_accel

__all__ = ["SocketForwarder", "open_forwarder"]

_LAST = int(zmq.NOBLOCK)
_MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
_MAPS = Path("/proc/self/maps")


class SocketForwarder:
    """Passes published messages from one socket to a publisher, untouched and without blocking.

    A topic is checked in Python once. Its later messages are forwarded natively, where the frame count, the version,
    the full topic and the type are still checked.

    Args:
        target: a publisher, whose sends never block.
        is_wanted: decides by topic, version frame and type id whether a three-frame message is forwarded.
        on_malformed: called with each malformed message, which is then dropped.
        types_of: returns the type ids that may pass on a topic without another check; empty for none.
        broadcast: receives the forwarded messages of its topics before ``target`` does.
        is_native: use the accelerator if it is installed and can call the libzmq that pyzmq has loaded.
    """

    def __init__(
        self,
        source: Socket,
        target: Socket,
        *,
        is_wanted: Callable[[bytes, bytes, int], bool],
        on_malformed: Callable[[list[bytes]], None],
        types_of: Callable[[bytes], bytes],
        broadcast: ClientBroadcast | None = None,
        is_native: bool = True,
    ) -> None:
        self._source = source
        self._target = target
        self._broadcast = broadcast
        self._is_wanted = is_wanted
        self._on_malformed = on_malformed
        native = open_forwarder() if is_native else None
        self._gate = None if native is None else TopicGate(native, target, is_wanted, types_of, broadcast)

    @property
    def is_native(self) -> bool:
        """Whether the accelerator forwards the topics that have been checked."""
        return self._gate is not None

    def forget(self, topic: bytes) -> None:
        """Evaluate a topic's destinations again, because they have changed."""
        if self._gate is not None:
            self._gate.native.forget_topic(topic)

    def turn(self, messages_max: int) -> tuple[int, int]:
        """Forward up to ``messages_max`` waiting messages; return how many were received, and how many sent.

        Raises:
            RetryableError: a socket refused.
        """
        if self._gate is not None:
            return self._forward_natively(self._gate, messages_max)
        return self._forward_in_python(messages_max)

    def _forward_natively(self, gate: TopicGate, messages_max: int) -> tuple[int, int]:
        source = self._source.underlying
        target = self._target.underlying
        beside = self._broadcast.transmitter if self._broadcast is not None else None
        received = sent = 0
        while received < messages_max:
            try:
                passed, _, frames = gate.native.forward(source, target, messages_max - received, broadcast=beside)
            except OSError as error:
                raise RetryableError(f"forwarding failed: {error}") from error
            received = received + passed
            sent = sent + passed
            if frames is None:
                break
            received += 1
            if len(frames) != 3 or not frames[2]:
                self._on_malformed(frames)
            else:
                sent += gate.admit(*frames)
        return received, sent

    def _forward_in_python(self, messages_max: int) -> tuple[int, int]:
        """Forward without the accelerator.

        Frames are not copied, which halves the cost and makes their size irrelevant.
        """
        source = self._source
        target = self._target
        broadcast = self._broadcast
        receive = _Raw.recv
        send = _Raw.send
        sent = 0
        for received in range(messages_max):
            try:
                frames = [receive(source, _LAST, False, False)]
            except zmq.Again:
                return received, sent
            while frames[-1].more:
                frames.append(receive(source, _LAST, False, False))
            if len(frames) != 3 or not len(frames[2]):
                self._on_malformed([frame.bytes for frame in frames])
                continue
            topic, version, body = frames
            if self._is_wanted(topic.bytes, version.bytes, body.buffer[0]):
                if broadcast is not None and broadcast.has(topic.bytes):
                    broadcast.offer(topic.bytes, body.bytes)
                try:
                    send(target, topic, _MORE, False, False)
                    send(target, version, _MORE, False, False)
                    send(target, body, _LAST, False, False)
                except zmq.ZMQError as error:
                    raise RetryableError(f"send failed: {error}") from error
                sent += 1
        return messages_max, sent


def open_forwarder() -> relay_accel.Forwarder | None:
    try:
        import relay_accel
    except ImportError:
        return None
    try:
        library = next(line.split()[-1] for line in _MAPS.read_text().splitlines() if "libzmq" in line)
        return relay_accel.Forwarder(library, version=VERSION_FRAME)
    except OSError, StopIteration:
        # libzmq is linked statically and cannot be found by name, so Python forwards.
        return None
