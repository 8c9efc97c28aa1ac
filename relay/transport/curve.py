"""CURVE key pairs and socket options. The side that binds is always the CURVE server."""

from __future__ import annotations

import zmq
from zmq.utils import z85

from relay.access.key_file import KeyFile
from relay.errors import SettingsError

__all__ = ["client_options", "new_key_pair", "server_options"]

_HANDSHAKE_MS = 3_000
Options = list[tuple[int, int | bytes]]


def new_key_pair() -> tuple[str, str]:
    """Return a public and a secret key, in hex."""
    if not zmq.has("curve"):
        raise SettingsError("this libzmq was built without CURVE; install pyzmq from its wheel")
    public, secret = (z85.decode(half).hex() for half in zmq.curve_keypair())
    return public, secret


def client_options(key: KeyFile, server_public: str) -> Options:
    """Return the options of a socket that connects. They apply to the connections that follow."""
    return [
        (zmq.CURVE_SERVERKEY, bytes.fromhex(server_public)),
        (zmq.CURVE_PUBLICKEY, bytes.fromhex(key.public)),
        (zmq.CURVE_SECRETKEY, bytes.fromhex(key.secret)),
    ]


def server_options(key: KeyFile, domain: str) -> Options:
    """Return the options of a socket that binds."""
    return [
        (zmq.CURVE_SERVER, 1),
        (zmq.CURVE_SECRETKEY, bytes.fromhex(key.secret)),
        (zmq.ZAP_DOMAIN, domain.encode()),
        # Without this option, libzmq admits everyone while no authentication handler is bound.
        (zmq.ZAP_ENFORCE_DOMAIN, 1),
        (zmq.HANDSHAKE_IVL, _HANDSHAKE_MS),
    ]
