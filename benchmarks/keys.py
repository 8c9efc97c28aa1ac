"""What do keys cost: fan-out with CURVE, and a well-behaved client's latency beside one that is over every limit?"""

from __future__ import annotations

import itertools
import os
import select
import statistics
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import zmq

from benchmarks.processes import cpu_seconds, endpoint, gateway, manager, running, wait_for
from benchmarks.report import Latency, Report
from relay.access.admin import Admin
from relay.access.folder import KeysFolder
from relay.access.key_file import KeyFile
from relay.access.owners import new_id
from relay.observability import watch_parent
from relay.protocol.envelope import encode
from relay.protocol.v1 import market_pb2, request_pb2
from relay.transport import Context, Socket, SocketKind, SocketLimits, new_context, open_socket, receive, send
from relay.transport.curve import new_key_pair

__all__ = ["run"]

_QUEUE_MAX = 1_000_000
_LIMITS = SocketLimits(_QUEUE_MAX, _QUEUE_MAX)
_TICKER, _START_NS = "BTC/USDT.BINANCE", 1_700_000_040 * 10**9
_TRADE = market_pb2.Tick(ticker=_TICKER, trade_id="4210994121", timestamp=_START_NS, price=4_213_000, amount=150_000)
_TICK = (f"{_TICKER}|tick".encode(), *encode(_TRADE))
_PEER = [sys.executable, "-m", "benchmarks.keys"]
_TICKS_PER_SECOND, _TICKS_PER_REQUEST = 500, 4


def run(*, quick: bool) -> Report:
    """Alternate between the cases, so that both sides of a ratio see the same machine."""
    report = Report(
        "keys",
        "What do keys cost, and does a client over every limit slow the others down?",
        layout="publisher and subscribers in the benchmark's process; gateway, manager, zmq.proxy and offender apart",
        durability="only the offender's accepted requests are written",
    )
    with tempfile.TemporaryDirectory() as name, ExitStack() as opened:
        bench = _Bench(Path(name), opened)
        for subscribers, count in ({2: 1_000} if quick else {1: 30_000, 10: 6_000, 100: 800}).items():
            bench.fan_out(report, subscribers, count, rounds=1 if quick else 5)
        bench.isolation(report, seconds=1 if quick else 4, rounds=1 if quick else 3)
    report.notes["reading"] = (
        "persistent: over the limits on rate, running requests, tickers, subscriptions and connections, just short of "
        "a suspension. flooding: sends a hundred times as much; it has a new key in every round, so it is suspended "
        "anew every few seconds instead of once a minute. The offender runs at the lowest priority, as if elsewhere"
    )
    return report


def _connect(context: Context, kind: SocketKind, address: str) -> Socket:
    socket = open_socket(context, kind, connect=[address], limits=_LIMITS, server="gateway")
    socket.rcvtimeo = 60_000
    return socket


class _Bench:
    def __init__(self, folder: Path, opened: ExitStack) -> None:
        self._folder, keys = folder, KeysFolder(folder / "keys")
        self._admin = Admin(keys, "benchmark")
        self._admin.init(new_key_pair, root_password=new_id(""))
        limits = {"connections": 200, "requests_per_second": 1_000}
        self._key = self._admin.add_key("good/key", new_key_pair(), roles=["subscribe", "ingest"], limits=limits)
        at = self._at = {
            n: endpoint() for n in ("request", "subscribe", "fast_path", "manager_request", "manager_publish")
        }
        inner = {"request": at["manager_request"], "publish": at["manager_publish"]}
        inner |= {"work": endpoint(), "notification": endpoint()}
        opened.enter_context(manager(inner, folder=folder, keys_folder=keys.path))
        ours = gateway(at | {"events": endpoint()}, folder=folder, keys_folder=keys.path, client_queue_max=_QUEUE_MAX)
        ends = endpoint(), endpoint()
        proxy = running([*_PEER, "proxy", str(keys.part_key_path("gateway")), *ends], log=folder / "proxy.log")
        self._forwarders = {
            "libzmq proxy": (opened.enter_context(proxy), *ends),
            "gateway": (opened.enter_context(ours), at["fast_path"], at["subscribe"]),
        }
        self._context = opened.enter_context(new_context(key=self._key))

    def _chain(self, opened: ExitStack, name: str, subscribers: int) -> tuple[Socket, list[Socket]]:
        _, incoming, outgoing = self._forwarders[name]
        pub = opened.enter_context(_connect(self._context, SocketKind.PUB, incoming))
        subs = [opened.enter_context(_connect(self._context, SocketKind.SUB, outgoing)) for _ in range(subscribers)]
        for sub in subs:
            sub.subscribe(_TICK[0])
        early = (*_TICK[:2], _TICK[2][:1])
        wait_for(lambda: (send(pub, early), all(sub.poll(0) for sub in subs))[1], what="the subscriptions")
        send(pub, _TICK)
        for sub in subs:
            while sub.recv_multipart()[2] != _TICK[2]:
                pass
        return pub, subs

    def fan_out(self, report: Report, subscribers: int, count: int, *, rounds: int) -> None:
        walls: dict[str, list[float]] = {name: [] for name in self._forwarders}
        with ExitStack() as opened:
            chains = {name: self._chain(opened, name, subscribers) for name in walls}
            cpu = dict.fromkeys(walls, 1e-6)
            for _, (name, (pub, subs)) in itertools.product(range(rounds), chains.items()):
                process = self._forwarders[name][0]
                used, started = cpu_seconds(process), time.perf_counter()
                for _ in range(count):
                    send(pub, _TICK)
                for sub in subs:
                    for _ in range(count * len(_TICK)):
                        sub.recv()
                walls[name].append(time.perf_counter() - started)
                cpu[name] += cpu_seconds(process) - used
        rates = {name: count * subscribers / statistics.median(found) for name, found in walls.items()}
        for name, rate in rates.items():
            cpu_us = round(cpu[name] * 1e6 / rounds / count / subscribers, 2)
            report.add(f"{name}, {subscribers} subscribers", deliveries_per_second=int(rate), cpu_us_each=cpu_us)
        report.ratio(f"rate_to_proxy_{subscribers}", rates["gateway"] / rates["libzmq proxy"], goal_min=0.9)
        report.ratio(f"cpu_to_proxy_{subscribers}", cpu["gateway"] / cpu["libzmq proxy"])

    def isolation(self, report: Report, *, seconds: int, rounds: int) -> None:
        found = {case: {"tick": Latency(), "request": Latency()} for case in ("alone", "persistent", "flooding")}
        for number, (case, latencies) in itertools.product(range(rounds), found.items()):
            with ExitStack() as opened:
                pub, [sub] = self._chain(opened, "gateway", 1)
                dealer = opened.enter_context(_connect(self._context, SocketKind.DEALER, self._at["request"]))
                self._measure(pub, sub, dealer, 20, {"tick": Latency(), "request": Latency()})
                if case != "alone":
                    self._start_offender(opened, case, f"{case}{number}")
                self._measure(pub, sub, dealer, seconds * _TICKS_PER_SECOND, latencies)
        for case, latencies in found.items():
            for what, latency in latencies.items():
                report.add(f"{what}, {case}", **latency.row())
                if case != "alone":
                    ratio = latency.p_us(99) / found["alone"][what].p_us(99)
                    report.ratio(f"{what}_p99_{case}_to_alone", ratio, goal_max=2)
        refusals = [one for one in self._admin.folder.audit.entries() if "port" in one and one["action"] != "connected"]
        report.notes["audited"] = sorted(
            {f"{one.get('who', '')[:8]} {one['action']} {one['port']}" for one in refusals}
        )

    def _start_offender(self, opened: ExitStack, case: str, user: str) -> None:
        path, log = self._folder / f"{user}.key", self._folder / f"{user}.log"
        self._admin.add_key(f"{user}/key", new_key_pair(), limits={"subscriptions": 1_000}).write(path)
        time.sleep(0.4)
        # A merely niced process keeps a core until the next timer tick, which would count as the gateway's delay.
        command = ["chrt", "--idle", "0", *_PEER, case, str(path), self._at["request"], self._at["subscribe"]]
        opened.enter_context(running(command, log=log))
        wait_for(lambda: "started" in log.read_text(), what="the offender", within_s=300)

    def _measure(self, pub: Socket, sub: Socket, dealer: Socket, count: int, latencies: dict[str, Latency]) -> None:
        """Latency counts from the scheduled time, so a stall is charged to every message that it holds up."""
        query = encode(request_pb2.RequestStatusQuery(request_id=new_id(self._key.mark)))
        waiting: dict[Socket, deque[int]] = {sub: deque(), dealer: deque()}
        started_ns, sent = time.monotonic_ns(), 0
        while sent < count or any(waiting.values()):
            due_ns = started_ns + sent * 10**9 // _TICKS_PER_SECOND
            left_s = (due_ns - time.monotonic_ns()) / 1e9 if sent < count else 60
            if left_s <= 0:
                send(pub, _TICK)
                waiting[sub].append(due_ns)
                if sent % _TICKS_PER_REQUEST == 0:
                    send(dealer, query)
                    waiting[dealer].append(due_ns)
                sent += 1
            # ZeroMQ's own poll rounds to milliseconds, which would be added to every latency.
            elif not select.select([sub.FD, dealer.FD], [], [], left_s)[0] and sent == count:
                raise TimeoutError("a tick or a reply was lost")
            for socket, what in ((sub, "tick"), (dealer, "request")):
                while receive(socket) is not None:
                    latencies[what].record_ns(time.monotonic_ns() - waiting[socket].popleft())


def _proxy(key: KeyFile, incoming: str, outgoing: str) -> None:
    options: list[tuple[int, int | bytes]] = [(zmq.CURVE_SERVER, 1), (zmq.CURVE_SECRETKEY, bytes.fromhex(key.secret))]
    bind = partial(open_socket, new_context(), limits=_LIMITS, options=options)
    zmq.proxy(bind(SocketKind.XSUB, bind=[incoming]), bind(SocketKind.XPUB, bind=[outgoing]))


def _offend(key: KeyFile, requests: str, subscriptions: str, *, is_flooding: bool) -> None:
    connect, numbers = partial(_connect, new_context(key=key)), itertools.count()
    dealers = [connect(SocketKind.DEALER, requests) for _ in range(17)]
    sub = connect(SocketKind.SUB, subscriptions)

    def act(times: int, *, sends_requests: bool = True) -> None:
        for number in itertools.islice(numbers, times):
            request = request_pb2.SubmitHistoricalRequest(
                request_id=new_id(key.mark),
                ticker=_TICKER,
                start_time=_START_NS,
                end_time=_START_NS + 10**12,
                period_seconds=60,
            )
            dealer = dealers[number % len(dealers)]
            if sends_requests:
                send(dealer, encode(request))
            receive(dealer)
            sub.subscribe(f"C{number % 600}/USD.NOWHERE|ohlc:{60 * (1 + number // 600)}")

    act(300)
    act(900, sends_requests=False)
    time.sleep(0.5)
    print("started", flush=True)
    for turn in itertools.count():
        act(100 if is_flooding else 1)
        time.sleep(0.005)
        if turn % 50 == 0:
            dealers.pop().close()
            dealers.append(connect(SocketKind.DEALER, requests))


if __name__ == "__main__":
    _PEERS: dict[str, Callable[..., None]] = {
        "proxy": _proxy,
        "persistent": partial(_offend, is_flooding=False),
        "flooding": partial(_offend, is_flooding=True),
    }
    watch_parent(os.getppid(), lambda: os._exit(0))
    _PEERS[sys.argv[1]](KeyFile.read(Path(sys.argv[2])), *sys.argv[3:])
