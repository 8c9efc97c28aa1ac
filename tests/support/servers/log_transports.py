"""A ``relay eventlog`` with every transport, and small clients for HTTP and the five-frame protocol."""

import os
import socket
import ssl
import struct
import subprocess
from functools import cache
from pathlib import Path

import httpx

from tests.support.accelerator import accelerator
from tests.support.keys import Keys
from tests.support.processes import free_port
from tests.support.servers.log_server import RunningLogServer

accelerator()
from relay_accel.log import RemoteLog  # noqa: E402
from relay_accel.wire.nanomq import Message, TcpType  # noqa: E402

ORIGIN = "https://charts.example"


@cache
def path_with_tunnel():
    crate = Path(__file__).resolve().parents[3] / "accelerator/tunnel"
    subprocess.run(["cargo", "build", "--quiet", "--locked", "--target-dir=target"], cwd=crate, check=True)
    return f"{crate}/target/debug:{os.environ['PATH']}"


class TransportServer(RunningLogServer):
    """With ``secure`` it has users and a certificate."""

    def __init__(self, folder, *, secure):
        self.ports = {name: free_port() for name in ("websocket", "http", "pubsub", *(("tls", "quic") * secure))}
        arguments = [f"--{name}-port={port}" for name, port in self.ports.items()]
        environment = {"RELAY_EVENTLOG_TRANSPORT_ORIGINS": ORIGIN}
        self.token = self.certificate = None
        if secure:
            self.keys, self.certificate = Keys(folder / "keys"), folder / "tls/server.pem"
            self.token = self.keys.add_token("root", "tests")
            environment |= {"RELAY_KEYS": str(self.keys.path), "PATH": path_with_tunnel()}
            arguments += [f"--tls-certificate={self.certificate}", f"--tls-key={folder}/tls/key", "--tls-self-signed"]
        super().__init__(folder, *arguments, environment=environment)
        self.ports |= {"tcp": self.port, "wss" if secure else "ws": self.ports["websocket"]}
        self.tls = secure and ssl.create_default_context(cafile=self.certificate)

    def connect(self, scheme="tcp", **options):
        login = {"user": self.token and "root", "token": self.token}
        trust = {} if scheme == "tcp" else {"ca_file": self.certificate}
        return RemoteLog(f"{scheme}://127.0.0.1:{self.ports[scheme]}", **login | trust | options)

    def http(self, token=None):
        url = f"{'https' if self.tls else 'http'}://127.0.0.1:{self.ports['http']}"
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return httpx.Client(base_url=url, verify=self.tls, headers=headers, timeout=60, trust_env=False)


class RefusalError(Exception):
    def __init__(self, code, message):
        super().__init__(code, message)
        self.code = code


def name(text):
    return struct.pack("<H", len(text)) + text.encode()


class FrameClient:
    def __init__(self, server, token=None):
        self.socket = socket.create_connection(("127.0.0.1", server.ports["pubsub"]), 60)
        if server.tls:
            self.socket = server.tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.file = self.socket.makefile("rb")
        if token:
            self.publish("$login", token.encode())

    def close(self):
        self.file.close()
        self.socket.close()

    def send(self, kind, topic, rest=b""):
        self.socket.sendall(struct.pack("<II", kind, 2 + len(topic) + len(rest)) + name(topic) + rest)

    def receive(self, expected):
        kind, length, topic_length = struct.unpack("<IIH", self.file.read(10))
        rest = self.file.read(length - 2)[topic_length:]
        if kind == TcpType.ERROR:
            raise RefusalError(*rest.decode().split(": ", 1))
        assert kind == expected
        return Message.decode(rest) if kind == TcpType.DATA else struct.unpack("<IQ", rest)

    def publish(self, topic, value, *, timestamp_ns=0, partition=0, flags=0):
        self.send(TcpType.PUBLISH, topic, Message(0, timestamp_ns, partition, flags, value).to_bytes())
        return self.receive(TcpType.ACK)[1]

    def subscribe(self, topic, group="", start=0):
        self.send(TcpType.SUBSCRIBE, topic, name(group) + struct.pack("<Q", start))
        self.receive(TcpType.ACK)

    def unsubscribe(self, topic):
        self.send(TcpType.UNSUBSCRIBE, topic)
        self.receive(TcpType.ACK)
