"""Logged-in connections to one server, reopened when they fail."""

from __future__ import annotations

import hashlib
import hmac
import os
import secrets
import threading
import weakref
from base64 import b64decode, b64encode
from collections.abc import Callable
from time import monotonic
from typing import Any

from relay_accel.log.remote.protocol import Api, check
from relay_accel.log.remote.streams import Address, Stream, open_stream

__all__ = ["Connections"]

_FRAME_BYTES_MAX = 100 << 20
_IDLE_MAX = 8
_TOO_LARGE, _LOGIN_FAILED = 10, 58


class Connections:
    """Gives each request a connection to itself, so that a waiting fetch delays no other thread."""

    def __init__(self, address: Address) -> None:
        self._address, self._lock, self._closed = address, threading.Lock(), threading.Event()
        try:
            self._idle = [self._open(is_first=True)]
        except OSError as error:
            raise ConnectionError(f"cannot connect to {address}: {error}") from error
        self._pid = os.getpid()
        # Do not run the finalizer at exit, when publishers still need the connections to flush their messages.
        weakref.finalize(self, _close_all, self._idle).atexit = False

    def call(
        self,
        api: Api,
        *fields: Any,
        wait: float = 0.0,
        persist: bool = True,
        on_repeat: Callable[[], None] | None = None,
    ) -> list[Any]:
        """Send a request, repeating it on new connections until the timeout. The server may hold it for ``wait``."""
        if self.is_inherited:
            # Parent and child would share sockets and sequence numbers, and batches would be dropped as repeats.
            raise RuntimeError("a RemoteLog cannot be used after a fork; create one in each process")
        frame, timeout, deadline = api.request(fields), self._address.timeout, None
        if len(frame) > _FRAME_BYTES_MAX:
            check(_TOO_LARGE, f"a request of {len(frame)} bytes")
        while not self._closed.is_set():
            try:
                return self._send_request_once(api, frame, timeout + wait)
            except OSError as error:
                with self._lock:
                    _close_all(self._idle)
                if on_repeat:
                    on_repeat()
                if deadline is None:
                    deadline = monotonic() + timeout
                elif persist and monotonic() < deadline:
                    self._closed.wait(self._address.reconnect_interval)
                else:
                    raise ConnectionError(f"no answer from {self._address} for {timeout:g} s: {error}") from error
        raise RuntimeError("this log is closed")

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child's copy."""
        return os.getpid() != self._pid

    def close(self) -> None:
        """Close the idle connections now, and the others when their requests end."""
        with self._lock:
            self._closed.set()
            _close_all(self._idle)

    def _send_request_once(self, api: Api, frame: bytes, timeout: float) -> list[Any]:
        with self._lock:
            idle = self._idle.pop() if self._idle else None
        stream, is_kept = idle or self._open(), False
        try:
            fields = _round_trip(stream, api, frame, timeout)
            with self._lock:
                if is_kept := len(self._idle) < _IDLE_MAX and not self._closed.is_set():
                    self._idle.append(stream)
            return fields
        finally:
            if not is_kept:
                stream.close()

    def _open(self, *, is_first: bool = False) -> Stream:
        stream = open_stream(self._address)
        try:
            if self._address.user:
                self._log_in(stream)
            elif is_first:
                self._check_no_login_needed(stream)
        except BaseException:
            stream.close()
            raise
        return stream

    def _check_no_login_needed(self, stream: Stream) -> None:
        """Raise if the server requires a login. Such a server answers ApiVersions, but disconnects on anything else."""
        self._send_request(stream, Api.API_VERSIONS)
        try:
            self._send_request(stream, Api.METADATA, 0, [], 0, 0)
        except ConnectionError:
            check(_LOGIN_FAILED, str(self._address), "the server needs a login; give a user with a password or token")

    def _send_request(self, stream: Stream, api: Api, *fields: Any) -> list[Any]:
        return _round_trip(stream, api, api.request(fields), self._address.timeout)

    def _log_in(self, stream: Stream) -> None:
        address = self._address

        def send(message: str) -> str:
            code, _, answer = self._send_request(stream, Api.SASL_AUTHENTICATE, message.encode())
            check(code, str(address))
            return str(answer, errors="replace")

        check(
            self._send_request(stream, Api.SASL_HANDSHAKE, "PLAIN" if address.token else "SCRAM-SHA-512")[0],
            str(address),
        )
        if address.token:
            send(f"\0{address.user}\0{address.token}")
            return
        nonce = secrets.token_hex(16)
        first = f"n={address.user.replace('=', '=3D').replace(',', '=2C')},r={nonce}"
        final, signature = _scram_final_and_signature(address.password, nonce, first, send(f"n,,{first}"))
        if not hmac.compare_digest(send(final).encode(), signature):
            check(_LOGIN_FAILED, str(address), "the server does not know this user's password")


def _scram_final_and_signature(password: str, nonce: str, first: str, challenge: str) -> tuple[str, bytes]:
    """Return the client's final SCRAM message (RFC 5802), and the signature that the server must answer with."""
    try:
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        combined, salt, iterations = fields["r"], b64decode(fields["s"]), int(fields["i"])
    except (KeyError, ValueError) as error:
        raise ConnectionError("the server's SCRAM challenge is malformed") from error
    if not (combined.startswith(nonce) and 4096 <= iterations <= 1_000_000):
        raise ConnectionError("expected a SCRAM challenge with our nonce and 4096 to 1000000 iterations")
    salted = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, iterations)
    client_key, server_key = (hmac.digest(salted, label, "sha512") for label in (b"Client Key", b"Server Key"))
    final = f"c=biws,r={combined}"
    transcript = f"{first},{challenge},{final}".encode()
    signature = hmac.digest(hashlib.sha512(client_key).digest(), transcript, "sha512")
    proof = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
    return f"{final},p={b64encode(proof).decode()}", b"v=" + b64encode(hmac.digest(server_key, transcript, "sha512"))


def _round_trip(stream: Stream, api: Api, frame: bytes, timeout: float) -> list[Any]:
    stream.send(frame)
    data = bytearray()
    while len(data) < 4 + (length := int.from_bytes(data[:4])):
        if length > _FRAME_BYTES_MAX:
            raise ConnectionError("the answer is not Kafka's protocol; check the scheme and the port")
        if not (chunk := stream.receive(timeout)):
            raise ConnectionError("the server closed the connection")
        data += chunk
    return api.response(bytes(memoryview(data)[4:]))


def _close_all(streams: list[Stream]) -> None:
    while streams:
        streams.pop().close()
