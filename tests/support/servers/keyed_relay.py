"""A gateway and a manager with keys, as processes on loopback, and peers for each of their ports."""

import itertools
import json
import sys
import uuid
from contextlib import ExitStack

import psutil
import zmq

from relay.access.owners import new_id
from relay.manager.process import run_manager
from relay.manager.settings import ManagerSettings
from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1 import market_pb2, request_pb2
from relay.supervisor.children import get_json
from relay.transport.curve import client_options
from relay_client import Client
from tests.support.forked import ForkedRelay
from tests.support.keys import Keys
from tests.support.processes import free_port, wait_until
from tests.support.stored.tables import MemoryTables

BTC, ETH = "BTC/USDT.BINANCE", "ETH/USD.KRAKEN"
MINUTE_NS = 60 * 10**9
START_NS = 1_700_000_040 * 10**9
_GATEWAY = ("request", "subscribe", "fast_path", "events")
_MANAGER = {"manager_request": "request", "manager_publish": "publish", "work": "work", "notification": "notification"}


def submission(key, ticker=BTC, *, bars=10, **fields):
    return request_pb2.SubmitHistoricalRequest(
        **{"request_id": new_id(key.mark), **fields},
        ticker=ticker,
        start_time=START_NS,
        end_time=START_NS + bars * MINUTE_NS,
        period_seconds=60,
    )


def tick(ticker=BTC, trade_id="1"):
    return [f"{ticker}|tick".encode(), *encode(market_pb2.Tick(ticker=ticker, trade_id=trade_id))]


class KeyedRelay:
    def __init__(self, folder, **gateway):
        self.folder, self.keys, self._numbers = folder, Keys(folder / "keys"), itertools.count()
        self.ports = {name: free_port() for name in (*_GATEWAY, *_MANAGER, "status", "manager_status")}
        self.context, self.opened = zmq.Context(), ExitStack()
        self.token = self.keys.part("supervisor").password
        settings = {f"{name}_endpoint": self.address(port) for port, name in _MANAGER.items()} | {
            "store_path": str(folder / "jobs.sqlite"),
            "catalog_uri": "sqlite:///unused",
            "warehouse": "file:///unused",
            "status_port": self.ports["manager_status"],
            "keys_folder": str(self.keys.path),
        }
        self.manager = ForkedRelay([json.dumps(settings)], log=folder / "m.log", main=f"{__name__}:manager_main")
        names = (*_GATEWAY, "manager_request", "manager_publish")
        environment = {f"RELAY_GATEWAY_{name.upper()}_ENDPOINT": self.address(name) for name in names}
        environment |= {"RELAY_GATEWAY_STATUS_PORT": str(self.ports["status"]), "RELAY_KEYS": str(self.keys.path)}
        environment |= {f"RELAY_GATEWAY_{name.upper()}": str(value) for name, value in gateway.items()}
        self.gateway = ForkedRelay(["gateway"], log=folder / "gateway.log", environment=environment)

    def wait_ready(self):
        probe = request_pb2.Probe(nonce=str(uuid.uuid4()))
        wait_until(lambda: self.ask(self.keys.part("web"), probe).manager_available, what="the manager")

    def address(self, port):
        return f"tcp://127.0.0.1:{self.ports[port]}"

    def status(self, port="status"):
        return get_json(f"http://127.0.0.1:{self.ports[port]}/status", self.token)

    def settle(self):
        """Wait until both processes have the latest access table."""
        version = self.keys.folder.table().version

        def is_current():
            try:
                return all(self.status(port)["access_version"] == version for port in ("status", "manager_status"))
            except TimeoutError:
                return False

        wait_until(is_current, what="the access table")

    def user(self, **fields):
        key = self.keys.add(f"user{next(self._numbers)}", **fields)
        self.settle()
        return key

    def client(self, key, transport="tcp"):
        """An SDK client; `key` is a key of this relay, a path, or "off"."""
        path = self.keys.file(key.user) if hasattr(key, "user") else key
        ports = {"request_port": self.ports["request"], "subscribe_port": self.ports["subscribe"]}
        return self.opened.enter_context(Client(**ports, key=path, transport=transport))

    def socket(self, kind, port, key, *, connect=True, **options):
        socket = self.opened.enter_context(self.context.socket(kind))
        for name, value in ({"linger": 0, "rcvtimeo": 60_000} | options).items():
            setattr(socket, name, value)
        for option in client_options(key, key.servers["manager" if port in _MANAGER else "gateway"]) if key else ():
            socket.setsockopt(*option)
        if connect:
            socket.connect(self.address(port))
        return socket

    def monitored(self, kind, port, key, events, **options):
        socket = self.socket(kind, port, key, connect=False, **options)
        monitor = self.opened.enter_context(socket.get_monitor_socket(events, f"inproc://{uuid.uuid4()}"))
        monitor.rcvtimeo = 60_000
        self.opened.callback(socket.disable_monitor)
        socket.connect(self.address(port))
        return socket, monitor

    def is_admitted(self, kind, port, key):
        _, monitor = self.monitored(kind, port, key, zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED)
        return int.from_bytes(monitor.recv_multipart()[0][:2], sys.byteorder) == zmq.EVENT_HANDSHAKE_SUCCEEDED

    def ask(self, key, message):
        with self.socket(zmq.DEALER, "request", key) as dealer:
            dealer.send_multipart(encode(message))
            return decode(dealer.recv_multipart(), Channel.CLIENT_REPLY).message

    def subscribe(self, key, *topics, **options):
        """Return a subscriber whose subscriptions have been decided, and the refusals by topic."""
        sub = self.socket(zmq.SUB, "subscribe", key, sndhwm=0, **options)
        sub.subscribe(f"RESPONSE:{new_id(key.mark)}")
        self.barrier(sub)
        for topic in topics:
            sub.subscribe(topic)
        return sub, {one.topic.decode(): one for one in self.barrier(sub) if isinstance(one, request_pb2.Refusal)}

    def barrier(self, sub):
        """Return the messages that come before a probe's echo."""
        probe, found = request_pb2.Probe(nonce=str(uuid.uuid4())), []
        sub.subscribe(f"PROBE:{probe.nonce}")

        def has_passed():
            self.ask(self.keys.part("web"), probe)
            while probe not in found[-1:] and sub.poll(20):
                found.append(decode(sub.recv_multipart()[1:], Channel.MARKET_DATA).message)
            return probe in found[-1:]

        wait_until(has_passed, what="the probe's echo")
        sub.unsubscribe(f"PROBE:{probe.nonce}")
        return [one for one in found if not isinstance(one, request_pb2.Probe)]

    def publisher(self, *tickers, key=None):
        """Return an ingestor's socket, once the gateway has subscribed to these tickers' ticks."""
        pub = self.socket(zmq.XPUB, "fast_path", key or self.keys.part("ingestor"), sndhwm=0)
        missing = {b"\x01" + tick(ticker)[0] for ticker in tickers}
        while missing:
            missing.discard(pub.recv())
        return pub

    def stream(self):
        """Return a function that asserts that ticks reach a well-behaved subscriber, all and in order."""
        sub, pub = self.subscribe(self.user(), f"{BTC}|tick")[0], self.publisher(BTC)

        def check(count=10, padding=""):
            sent = [tick(trade_id=f"{number}{padding}") for number in range(count)]
            for frames in sent:
                pub.send_multipart(frames)
            assert [sub.recv_multipart() for _ in sent] == sent

        return check

    def audited(self, action, **fields):
        wanted = ({"action": action} | fields).items()
        entries = self.keys.folder.audit.entries
        return wait_until(lambda: next((one for one in entries() if wanted <= one.items()), None), what=str(wanted))

    def memory(self):
        return psutil.Process(self.gateway.pid).memory_info().rss

    def close(self):
        self.opened.close()
        self.context.term()
        codes = [process.terminate() for process in (self.gateway, self.manager)]
        for process, code in zip((self.gateway, self.manager), codes, strict=True):
            assert code == 0, process.tail()
            assert "Traceback" not in process.log.read_text(), process.tail()


def manager_main():
    tables = MemoryTables()
    tables.commit_markets(market_pb2.Market(market_id=one, exchange_id=one.rpartition(".")[2]) for one in (BTC, ETH))
    run_manager(ManagerSettings(**json.loads(sys.argv[1])), open_tables=lambda: tables)
