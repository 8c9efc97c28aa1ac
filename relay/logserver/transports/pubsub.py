"""The five-frame publish/subscribe protocol (spec 0024)."""

from __future__ import annotations

import asyncio
import math
import struct
from contextlib import suppress

from relay.logserver.transports.listener import STALL_S, Listener
from relay.logserver.transports.upstream import RefusedError, Upstream, client_error_code
from relay_accel import AccelError, BusyError
from relay_accel._log import BatchBuilder
from relay_accel.log import Kind, Message, RemoteLog, Subscriber, Typed
from relay_accel.log.errors import invalid
from relay_accel.log.headers import encode
from relay_accel.wire import WireError, nanomq
from relay_accel.wire.nanomq import TcpFrame, TcpHeader, TcpType

__all__ = ["PubSubServer"]

_LOGIN = "$login"
_FLAGS = "nanomq.flags"
_LOGIN_BYTES_MAX = 1024
_FRAME_BYTES_MAX = 1 << 20
_SUBSCRIPTIONS_MAX = 16
_ACK = struct.Struct("<IQ")
_START = struct.Struct("<Q")
_END = (1 << 64) - 1
_FAILURES = (AccelError, WireError, OSError)


def _split_name_prefix(payload: bytes) -> tuple[str, bytes]:
    end = 2 + int.from_bytes(payload[:2], "little")
    with suppress(UnicodeDecodeError):
        if end <= min(len(payload), 257):
            return payload[2:end].decode(), payload[end:]
    raise invalid("expected a name: a 16-bit length, then up to 255 bytes of UTF-8")


def _unpack(layout: struct.Struct, data: bytes) -> tuple[int, ...]:
    if len(data) != layout.size:
        raise invalid(f"expected {layout.size} bytes after the names, got {len(data)}")
    return layout.unpack(data)


def _encode_frame(kind: TcpType, topic: str, rest: bytes) -> bytes:
    name = topic.encode()
    return TcpFrame(kind, len(name).to_bytes(2, "little") + name + rest).to_bytes()


def _encode_data_frame(message: Message) -> bytes:
    flags = (dict(message.raw_headers).get(_FLAGS) or b"\0")[0] & 15
    fields = (message.offset + 1, max(0, message.timestamp_ns), message.partition, flags, message.value or b"")
    return _encode_frame(TcpType.DATA, message.topic, nanomq.Message(*fields).to_bytes())


class _Subscription:
    """A subscriber, and the acknowledgements that wait for its thread."""

    def __init__(self, log: RemoteLog, topic: str, group: str, start: int) -> None:
        if group and start not in (0, _END):
            raise invalid("a group continues from its commits; expected a start of 0 or 2**64 - 1")
        self.topic = topic
        self.group = group
        self.is_ending = False
        self.delivered: dict[int, int] = {}
        self.acknowledged: dict[int, int] = {}
        self._subscriber = Subscriber(log, topic, group=group or None, start="end" if start == _END else "first")
        if start not in (0, _END):
            self._subscriber.seek(start - 1)

    def poll(self) -> bytes:
        self._commit()
        if batch := self._subscriber.poll_batch(timeout=0.1):
            self.delivered[batch.partition] = max(self.delivered.get(batch.partition, 0), batch[-1].offset + 1)
        return b"".join(map(_encode_data_frame, batch))

    def close(self) -> None:
        with self._subscriber:
            self._commit()

    def _commit(self) -> None:
        while self.acknowledged:
            partition, last = self.acknowledged.popitem()
            with suppress(BusyError):  # The partition was reassigned; its new consumer receives these messages again.
                self._subscriber.commit(Message(self.topic, partition, last - 1, 0, None, None))


class PubSubServer:
    """Serves one port. ``limit`` bounds the subscriptions of all connections together."""

    def __init__(self, upstream: Upstream, listener: Listener, limit: int, *, needs_login: bool) -> None:
        self.upstream = upstream
        self.listener = listener
        self.needs_login = needs_login
        self.slots = asyncio.Semaphore(limit)

    async def serve(self) -> None:
        """Serve until cancelled."""
        await self.listener.serve(
            lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), lambda r, w: _Session(self, r, w).run())
        )


class _Session:
    def __init__(self, server: PubSubServer, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._server = server
        self._reader = reader
        self._writer = writer
        self._subscriptions: dict[str, tuple[_Subscription, asyncio.Task[None]]] = {}

    async def run(self) -> None:
        allow = self._server.listener.timer(self._writer.transport)
        try:
            log = await self._log_in()
            allow(math.inf)
            while True:
                kind, topic, rest = await self._read(_FRAME_BYTES_MAX)
                try:
                    await self._handle_frame(log, kind, topic, rest)
                except _FAILURES as error:
                    if client_error_code(error) == "LOGIN_FAILED":
                        raise
                    self._send_error(topic, error)
                await self._drain()
        except _FAILURES as error:
            self._send_error("", error)
        except EOFError, asyncio.CancelledError:
            pass
        finally:
            for subscription, _ in self._subscriptions.values():
                subscription.is_ending = True
            allow(STALL_S)
            self._writer.close()

    async def _read(self, limit: int) -> tuple[int, str, bytes]:
        header = TcpHeader.decode(await self._reader.readexactly(8))
        if header.length > limit:
            raise RefusedError("TOO_LARGE", f"expected a frame of at most {limit} bytes, got {header.length}")
        async with asyncio.timeout(STALL_S):
            return header.frame_type, *_split_name_prefix(await self._reader.readexactly(header.length))

    async def _log_in(self) -> RemoteLog:
        address = (self._writer.get_extra_info("peername") or [""])[0]
        if not self._server.needs_login:
            return await self._server.upstream.log_in(address)
        kind, topic, rest = await self._read(_LOGIN_BYTES_MAX)
        if (kind, topic) != (TcpType.PUBLISH, _LOGIN):
            raise RefusedError("LOGIN_FAILED", f"publish a personal token to {_LOGIN} first")
        log = await self._server.upstream.log_in(address, token=nanomq.Message.decode(rest).payload.decode("latin-1"))
        self._send_ack(topic)
        return log

    async def _handle_frame(self, log: RemoteLog, kind: int, topic: str, rest: bytes) -> None:
        if kind == TcpType.PUBLISH:
            await self._publish(log, topic, rest)
        elif kind == TcpType.SUBSCRIBE:
            await self._subscribe(log, topic, *_split_name_prefix(rest))
        elif kind not in (TcpType.UNSUBSCRIBE, TcpType.ACK):
            raise invalid(f"only the server sends {TcpType(kind).name}")
        elif topic not in self._subscriptions:
            raise invalid("this connection does not subscribe to the topic")
        elif kind == TcpType.ACK:
            (partition, last) = _unpack(_ACK, rest)
            (subscription, _) = self._subscriptions[topic]
            if not (subscription.group and 0 < last <= subscription.delivered.get(partition, 0)):
                raise invalid("expected the partition and id of a message that was delivered to a group")
            subscription.acknowledged[partition] = last
        else:
            subscription, delivering = self._subscriptions[topic]
            subscription.is_ending = True
            await delivering
            self._send_ack(topic)

    async def _publish(self, log: RemoteLog, topic: str, data: bytes) -> None:
        message = nanomq.Message.decode(data)
        batch = BatchBuilder()
        if len(data) != 64 + len(message.payload):
            raise invalid("expected one message in a frame, got more bytes")
        time_ns = message.timestamp_ns or None
        headers = encode({_FLAGS: Typed(Kind.UINT8, message.flags)} if message.flags else {}, message.id, time_ns)
        batch.push(message.payload, None, time_ns and time_ns // 1_000_000, headers, 0)
        _, end = await asyncio.to_thread(log.append, topic, message.topic_id, batch, "none")
        self._send_ack(topic, message.topic_id, end)

    async def _subscribe(self, log: RemoteLog, topic: str, group: str, rest: bytes) -> None:
        if topic in self._subscriptions:
            raise RefusedError("ALREADY_EXISTS", "this connection subscribes to the topic already")
        if len(self._subscriptions) >= _SUBSCRIPTIONS_MAX or self._server.slots.locked():
            raise RefusedError("OVERLOADED", "too many subscriptions; end one first")
        await self._server.slots.acquire()
        try:
            subscription = await asyncio.to_thread(_Subscription, log, topic, group, *_unpack(_START, rest))
        except BaseException:
            self._server.slots.release()
            raise
        self._send_ack(topic)
        self._subscriptions[topic] = (subscription, asyncio.create_task(self._deliver(subscription)))

    async def _deliver(self, subscription: _Subscription) -> None:
        try:
            try:
                while not subscription.is_ending:
                    self._write(await asyncio.to_thread(subscription.poll))
                    await self._drain()
            finally:
                await asyncio.to_thread(subscription.close)
        except _FAILURES as error:
            self._send_error(subscription.topic, error)
        finally:
            del self._subscriptions[subscription.topic]
            self._server.slots.release()

    async def _drain(self) -> None:
        try:
            async with asyncio.timeout(STALL_S):
                await self._writer.drain()
        except TimeoutError:
            self._writer.transport.abort()
            raise

    def _send_ack(self, topic: str, partition: int = 0, message_id: int = 0) -> None:
        self._write(_encode_frame(TcpType.ACK, topic, _ACK.pack(partition, message_id)))

    def _send_error(self, topic: str, error: Exception) -> None:
        self._write(_encode_frame(TcpType.ERROR, topic, f"{client_error_code(error)}: {error}".encode()))

    def _write(self, data: bytes) -> None:
        if not self._writer.is_closing():
            self._writer.write(data)
