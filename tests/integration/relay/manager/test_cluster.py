"""Three real managers behind a gateway: failovers under load, and the life of a cluster."""

from __future__ import annotations

import os
import signal
import sqlite3
import tarfile
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import cycle, islice
from pathlib import Path

import pytest
import zmq

from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1 import request_pb2, work_pb2
from spark_jobs.runtime.standby import DriverLease
from tests.support.accelerator import accelerator
from tests.support.forked import ForkedRelay
from tests.support.processes import free_port, wait_until
from tests.support.servers.manager import history
from tests.support.servers.manager_cluster import ManagerCluster

accelerator()
Submit, Outcome = request_pb2.SubmitResponse, request_pb2.HistoryReadyNotification


@pytest.fixture
def cluster(tmp_path):
    with closing(ManagerCluster(tmp_path)) as started:
        yield started


def connect(kind, endpoint):
    socket = zmq.Context.instance().socket(kind)
    socket.linger = 0
    socket.connect(endpoint)
    return socket


def ask_once(cluster, message):
    with connect(zmq.REQ, f"tcp://127.0.0.1:{cluster.ports['request']}") as socket:
        socket.send_multipart(encode(message))
        return decode(socket.recv_multipart(), Channel.CLIENT_REPLY).message if socket.poll(1000) else None


def ask(cluster, message):
    """A plain client that knows nothing of clusters: it repeats a request until it gets an answer."""
    return wait_until(
        lambda: (r := ask_once(cluster, message)) and r.error_code != "UNAVAILABLE" and r, what="an answer"
    )


def ended(process):
    wait_until(lambda: process.returncode is not None, what="the command to end")
    return process.returncode, process.tail()


class Load:
    """Submits requests, ends each job at once as an ingestor, and notes every end that it is told of."""

    def __init__(self, cluster):
        self.cluster, self.accepted, self.ends = cluster, [], defaultdict(set)
        self.enough, self.over = threading.Event(), threading.Event()
        self.client_id = history().client_id

    def submit(self):
        while not self.enough.wait(0.02):
            request = history(10 * len(self.accepted), 10 * len(self.accepted) + 10, client_id=self.client_id)
            assert ask(self.cluster, request).status in (Submit.QUEUED, Submit.DUPLICATE)
            self.accepted.append(request.request_id)

    def work(self):
        managers = [connect(zmq.DEALER, endpoint) for endpoint in self.cluster.endpoints("work").split(",")]
        listener = connect(zmq.SUB, f"tcp://127.0.0.1:{self.cluster.ports['subscribe']}")
        listener.subscribe(f"RESPONSE:{self.client_id}")
        offer = work_pb2.WorkerReady(
            exchange="BINANCE", slot_type="HISTORICAL", ingestor_id="one", ingestor_epoch=1, offer_sequence=1
        )
        while not self.over.is_set():
            ready, _, _ = zmq.select([*managers, listener], [], [], 0.2)
            outgoing = [] if ready else [offer]
            for socket in ready:
                frames = socket.recv_multipart()
                if socket is listener:
                    self.note(decode(frames[1:], Channel.MARKET_DATA).message)
                elif isinstance(job := decode(frames, Channel.WORK_TO_INGESTOR).message, work_pb2.DataRequest):
                    offer.offer_sequence += 1
                    outgoing += [
                        work_pb2.WorkComplete(job_id=job.job_id, attempt=job.attempt, error_code="UNKNOWN_SYMBOL"),
                        offer,
                    ]
            for message in outgoing:
                for manager in zmq.select([], managers, [], 0)[1]:
                    manager.send_multipart(encode(message))
        for socket in (*managers, listener):
            socket.close()

    def note(self, outcome):
        assert outcome.error_code != "UNKNOWN_REQUEST", f"lost: {outcome}"
        if outcome.status != Outcome.PENDING:
            self.ends[outcome.request_id].add((outcome.completed_at, outcome.error_code))
        return outcome.status != Outcome.PENDING

    def expect_progress(self):
        target = len(self.ends) + 10
        wait_until(lambda: len(self.ends) > target, what="more requests to end")


def fail_over(cluster, load, fault):
    old = cluster.leader()
    process = cluster.processes[old]
    if fault == "partition":
        cluster.isolated.add(cluster.addresses[old])
    else:
        os.kill(process.pid, fault)
    cluster.leader(without=old)
    load.expect_progress()
    cluster.isolated.clear()
    if fault == signal.SIGSTOP:
        os.kill(process.pid, signal.SIGCONT)
    elif fault != "partition":
        assert ended(process)[0] == (0 if fault == signal.SIGTERM else -fault), process.tail()
        cluster.start(old)


@pytest.mark.parametrize("count", [4, pytest.param(300, marks=[pytest.mark.soak, pytest.mark.timeout(3600)])])
def test_no_request_is_lost_or_ended_twice_in_failovers(cluster, count):
    for n in range(3):
        cluster.start(n)
    cluster.leader()
    load = Load(cluster)
    with ThreadPoolExecutor(2) as pool:
        submitting, working = pool.submit(load.submit), pool.submit(load.work)
        try:
            load.expect_progress()
            for fault in islice(cycle([signal.SIGKILL, signal.SIGSTOP, "partition", signal.SIGTERM]), count):
                fail_over(cluster, load, fault)
            load.enough.set()
            submitting.result()
            for query in (request_pb2.RequestStatusQuery(request_id=one) for one in load.accepted):
                wait_until(lambda query=query: load.note(ask(cluster, query)), what="the request to end")
        finally:
            load.enough.set()
            load.over.set()
            working.result()
            submitting.result()
    assert {one: len(ends) for one, ends in load.ends.items()} == dict.fromkeys(load.accepted, 1)


def test_a_released_table_founds_a_cluster_that_is_repaired_shrunk_and_left(cluster):
    def outcomes(n):
        with closing(sqlite3.connect(cluster.settings[n]["store_path"])) as table:
            return set(table.execute("SELECT request_id, notification FROM outcomes"))

    def expect(code, text, n, *arguments, **changes):
        found, output = ended(cluster.command(n, *arguments, **changes))
        assert (found, text in output) == (code, True), output

    (cluster.folder / "0").mkdir()
    with tarfile.open(Path(__file__).parents[3] / "released/v1/data.tar.xz") as archive:
        for member in (member for member in archive if "jobs.sqlite" in member.name):
            (cluster.folder / "0" / Path(member.name).name).write_bytes(archive.extractfile(member).read())
    released = outcomes(0)
    assert released
    expect(2, "never merged", 0, cluster=False)
    expect(2, "secret /no/such/file", 0, "--secret-file", "/no/such/file")
    for n in range(3):
        cluster.settings[n]["retention_days"] = 3650
        cluster.start(n)
    cluster.leader()
    request = history()
    ask(cluster, request)
    expect(2, "stop it first", 0, "--rejoin")

    cluster.processes[0].kill()
    (cluster.folder / "0/jobs.raft/vote").write_bytes(b"damaged")
    expect(2, "vote is damaged: it is missing or fails its checksum; start once with `relay manager --rejoin", 0)
    expect(2, "belongs to a cluster", 0, cluster=False, cluster_join=[])
    cluster.processes[0] = cluster.command(0, "--rejoin")
    assert sorted(m["address"] for m in cluster.status(cluster.leader())["cluster"]["members"]) == sorted(
        cluster.addresses
    )

    cluster.processes.pop(2).kill()
    expect(0, "removed", cluster.leader(), "--remove", cluster.addresses[2])
    cluster.processes.pop(1).kill()
    assert wait_until(lambda: ask_once(cluster, history()), what="an answer").status == Submit.UNAVAILABLE

    assert cluster.processes[0].terminate() == 0
    expect(0, "start this manager alone", 0, "--leave-cluster")
    assert outcomes(0) >= released
    cluster.settings[0] |= {"cluster": False, "cluster_join": []}
    cluster.start(0)
    assert ask(cluster, request).status == Submit.DUPLICATE


def test_a_standby_gets_the_lease_when_the_driver_ends_and_loses_it_without_a_manager(cluster):
    cluster.settings[0]["lease_seconds"] = 4
    cluster.start(0)
    lost = threading.Event()
    with closing(DriverLease(cluster.endpoints("request"), ["bars"], lambda: None)) as first:
        assert first.acquired.wait(60)
        second = DriverLease(cluster.endpoints("request"), ["bars", "ticks"], lost.set)
        with closing(DriverLease(cluster.endpoints("request"), ["ticks"], lambda: None)) as other:
            assert other.acquired.wait(60)
        assert first.is_lost or not second.acquired.is_set()
    with closing(second):
        assert second.acquired.wait(60)
        cluster.processes[0].kill()
        assert lost.wait(60)


def test_a_standby_process_takes_over_from_a_killed_one(cluster):
    def start(name):
        environment = {
            f"RELAY_JOB_{key.upper()}": str(value)
            for key, value in (settings | {"checkpoint_folder": cluster.folder / name}).items()
        }
        process = cluster.processes[name] = ForkedRelay(
            ["job", "maintenance", "--standby"], log=cluster.folder / f"{name}.log", environment=environment
        )
        return process

    def expect(process, event):
        wait_until(
            lambda: process.returncode is not None or (process.log.exists() and event in process.log.read_text()),
            what=event,
            deadline_s=120,
        )
        assert process.returncode is None, process.tail()

    settings = {
        "manager_request_endpoint": cluster.endpoints("request"),
        "catalog_uri": f"sqlite:///{cluster.folder}/catalog.db",
        "warehouse": f"file://{cluster.folder}/warehouse",
        "log_bootstrap_servers": f"127.0.0.1:{free_port()}",
        "status_port": 0,
    }
    cluster.settings[0] |= {"cluster": False, "cluster_join": [], "lease_seconds": 6}
    cluster.start(0)
    expect(first := start("first"), "lease_acquired")
    expect(second := start("second"), "standing_by")
    first.kill()
    expect(second, "lease_acquired")
