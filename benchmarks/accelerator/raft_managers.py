"""Three managers beside one: the time until QUEUED, and the time without service after SIGKILL."""

from __future__ import annotations

import json
import time
import uuid
from contextlib import ExitStack
from pathlib import Path

import psutil

from benchmarks.processes import endpoint, gateway, manager
from benchmarks.report import Latency, Report
from benchmarks.submit_ack import open_dealer, submit_many, until_available
from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1 import request_pb2, work_pb2

__all__ = ["measure_managers"]

_LONGEST_ELECTION_US = 300_000


class _Managers:
    def __init__(self, count: int, folder: Path, stack: ExitStack) -> None:
        self._folder, self._stack = folder, stack
        self._sockets = [
            {name: endpoint() for name in ("request", "publish", "work", "notification")} for _ in range(count)
        ]
        self._peers = [endpoint().removeprefix("tcp://") for _ in range(count)]
        self._processes = [self._start(n) for n in range(count)]
        addresses = {name: endpoint() for name in ("request", "subscribe", "fast_path")}
        addresses |= {
            f"manager_{name}": ",".join(one[name] for one in self._sockets) for name in ("request", "publish")
        }
        stack.enter_context(gateway(addresses, folder=folder))
        self.address = addresses["request"]
        until_available(self.address)

    def _start(self, n: int) -> psutil.Process:
        (folder := self._folder / str(n)).mkdir(parents=True, exist_ok=True)
        cluster = {"cluster": n == 0, "cluster_address": self._peers[n], "cluster_join": json.dumps(self._peers)}
        return self._stack.enter_context(
            manager(self._sockets[n], folder=folder, **(cluster if len(self._peers) > 1 else {}))
        )

    def fail_over(self) -> int:
        """Kill the leader; return the nanoseconds until a request is accepted again."""
        until_available(self.address)
        leader = next(n for n, sockets in enumerate(self._sockets) if _leads(sockets["request"]))
        request = request_pb2.SubmitHistoricalRequest(
            request_id=str(uuid.uuid4()),
            ticker="BTC/USDT.BINANCE",
            start_time=15 * 10**17,
            end_time=15 * 10**17 + 10**12,
            period_seconds=60,
        )
        with open_dealer(self.address) as client:
            started_ns = time.perf_counter_ns()
            self._processes[leader].kill()
            while not (
                client.poll(0)
                and not getattr(decode(client.recv_multipart(), Channel.CLIENT_REPLY).message, "error_code", "")
            ):
                if time.perf_counter_ns() - started_ns > 30 * 10**9:
                    raise TimeoutError("no manager took over within 30 s")
                if not client.poll(10):
                    client.send_multipart([b"", *encode(request)])
            elapsed_ns = time.perf_counter_ns() - started_ns
        self._processes[leader] = self._start(leader)
        return elapsed_ns


def _leads(address: str) -> bool:
    with open_dealer(address) as socket:
        socket.send_multipart(encode(work_pb2.LeaderQuery()))
        return work_pb2.LeaderReply.FromString(socket.recv_multipart()[-1][1:]).is_leader


def measure_managers(report: Report, folder: Path, *, requests: int, failovers: int) -> None:
    """Add both measurements."""
    medians, outages = {}, Latency()
    for count in (1, 3):
        with ExitStack() as stack:
            managers = _Managers(count, folder / f"managers-{count}", stack)
            # A single manager imports its table reader in the background.
            time.sleep(3)
            latency = submit_many(managers.address, requests, in_flight=1)
            medians[count] = latency.p_us(50)
            report.add(f"submit to QUEUED, {count} managers", **latency.row())
            for _ in range(failovers if count > 1 else 0):
                outages.record_ns(managers.fail_over())
    report.add(f"SIGKILL to QUEUED, {requests} open jobs", **outages.row())
    report.ratio("submit_p50_to_one_manager", medians[3] / medians[1], goal_max=1.5)
    report.ratio("failover_p99_to_longest_election_timeout", outages.p_us(99) / _LONGEST_ELECTION_US, goal_max=3)
