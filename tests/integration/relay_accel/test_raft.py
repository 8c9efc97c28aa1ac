"""Raft nodes on real sockets and files, the log by itself, and the sequencer."""

from __future__ import annotations

import os
import shutil
import socket
import struct
import subprocess
import sys
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from importlib import import_module
from pathlib import Path

import pytest

from tests.support.accelerator import accelerator
from tests.support.processes import free_port, wait_until
from tests.support.seeds import new_seeds
from tests.support.servers.manager_cluster import RaftProxy

accel = accelerator()
raft = import_module("relay_accel.raft")
ROOT = Path(__file__).parents[3]
FIRST_SEGMENT = "wal_00000000000000000002.log"


class Journal:
    text = b""

    def apply(self, command):
        if command == b"fail":
            raise KeyError("broken")
        self.text += command
        return len(self.text)

    def snapshot(self):
        return self.text

    def restore(self, snapshot):
        self.text = snapshot


class Nodes(dict):
    def __init__(self, folder):
        self.folder, self.machines = folder, {}
        self.addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]

    def start(self, n, **changes):
        # The timeout is long, so that leadership moves only when a test asks for it.
        options = {"join": self.addresses, "bootstrap": n == 0, "secret": b"s" * 16, "election_timeout": 3} | changes
        self.machines[n] = Journal()
        self[n] = raft.Node(self.machines[n], self.folder / str(n), self.addresses[n], **options)
        self[n].wait_ready(60)
        return self[n]


@pytest.fixture
def nodes(tmp_path):
    started = Nodes(tmp_path)
    yield started
    for node in started.values():
        node.close(hand_over=False)


def test_members_join_by_snapshot_take_over_and_are_replaced_and_removed(nodes):
    first = nodes.start(0, snapshot_every=500)
    assert [f.result() for f in [first.submit(b"x") for _ in range(2000)]] == list(range(1, 2001))
    first.propose(bytes(2**20))
    wait_until(lambda: first.propose(b"") and first.status().snapshot > 2003, what="a snapshot", every_s=0)
    second, third = nodes.start(1), nodes.start(2)
    with pytest.raises(raft.NotLeaderError) as refused:
        second.propose(b"y")
    assert refused.value.leader == nodes.addresses[0]
    assert first.transfer(second.status().id)
    assert second.propose(bytes(2**20)) == 2000 + 2**21
    with pytest.raises(accel.ArgumentError, match="1 MiB"):
        second.propose(bytes(2**20 + 1))
    with second.read() as term, pytest.raises(raft.NotLeaderError):
        second.submit(b"stale", term=term - 1)

    old = third.status().id
    third.close()
    shutil.rmtree(nodes.folder / "2")
    new = nodes.start(2).status().id
    assert new != old
    assert [m.id for m in second.status().members] == [first.status().id, second.status().id, new]
    second.propose(b"z")
    wait_until(lambda: nodes.machines[2].text == nodes.machines[1].text, what="equal states")
    second.remove(new)
    nodes[2].close()
    with pytest.raises(raft.WedgedError, match="removed"):
        nodes.start(2, election_timeout=0.05)


def test_a_leader_whose_application_hangs_is_replaced_and_catches_up(nodes):
    with pytest.raises(accel.ArgumentError, match="stall_timeout"):
        nodes.start(0, stall_timeout=float("nan"))
    hung = nodes.start(0, background=False, stall_timeout=0.5, election_timeout=0.3)
    with ThreadPoolExecutor(1) as pool:
        others = pool.submit(lambda: [nodes.start(n, election_timeout=0.3) for n in (1, 2)])
        wait_until(lambda: hung.tick() or others.done(), what="two more members")

    def commits(node):
        with suppress(raft.NotLeaderError, raft.LeadershipLostError):
            return node.propose(b"x")

    wait_until(lambda: any(map(commits, others.result())), what="a commit by another node")
    assert nodes.machines[0].text == b""
    wait_until(lambda: hung.tick() or nodes.machines[0].text, what="the hung node to apply it")


def test_a_connection_that_is_stuck_in_one_direction_is_replaced(nodes):
    with closing(RaftProxy(set())) as proxy:
        nodes.addresses[0] = proxy.address
        first = nodes.start(0, bind=f"127.0.0.1:{proxy.target}", election_timeout=0.3)
        second = nodes.start(1, election_timeout=0.3)
        proxy.stuck.update(proxy.connections)

        def commits(node):
            with suppress(raft.NotLeaderError, raft.LeadershipLostError):
                return node.propose(b"x")

        wait_until(lambda: any(map(commits, (first, second))), what="a commit")


@pytest.mark.parametrize("name", ["vote", "node", FIRST_SEGMENT, "snapshot_1.zbsp"])
def test_a_damaged_file_is_named_and_nothing_is_lost(nodes, name):
    with nodes.start(0) as node:
        node.propose(b"kept")
    path = nodes.folder / "0" / name
    whole = path.read_bytes()
    path.write_bytes(whole[:9] + bytes([whole[9] ^ 1]) + whole[10:])
    with pytest.raises(accel.StorageError, match=f"{name} is damaged"):
        nodes.start(0)
    path.write_bytes(whole)
    assert nodes.start(0).propose(b"") == 4


def test_three_snapshots_are_kept_and_a_corrupt_one_is_skipped(nodes):
    with nodes.start(0, snapshot_every=1) as node:
        for _ in range(6):
            node.propose(b"x")
            wait_until(lambda: node.status().snapshot == node.status().applied, what="a snapshot")
    kept = sorted((nodes.folder / "0").glob("*.zbsp"))
    assert [path.stem for path in kept] == ["snapshot_6", "snapshot_7", "snapshot_8"]
    kept[-1].write_bytes(b"corrupt")
    assert nodes.start(0).propose(b"") == 6


def test_files_have_the_specified_bytes(nodes):
    def sealed(data):
        return data + struct.pack("<I", zlib.crc32(data))

    with nodes.start(0) as node:
        node.propose(b"abc")
        own, address = node.status().id, nodes.addresses[0].encode()
    folder = nodes.folder / "0"
    assert (folder / "vote").read_bytes() == sealed(struct.pack("<QI", 2, own))
    assert (folder / FIRST_SEGMENT).read_bytes()[25:53] == struct.pack("<I", 24) + sealed(
        struct.pack("<QQ", 2, 3) + b"\1abc"
    )
    state = struct.pack("<IIBI", 1, own, 1, len(address)) + address + bytes(4)
    assert (folder / "snapshot_1.zbsp").read_bytes() == sealed(
        struct.pack("<IHQQI", 0x5A425350, 1, 1, 1, len(state)) + state
    )


def test_strangers_are_refused(nodes):
    with pytest.raises(accel.BusyError, match="no member"):
        nodes.start(1)
    first = nodes.start(0)
    for secret in (b"", b"short", b"t" * 16):
        with pytest.raises(accel.AccessError, match="secret"):
            nodes.start(1, secret=secret)
    with pytest.raises(accel.AccessError, match="needs a secret"):
        nodes.start(1, secret=b"", bind=f"0.0.0.0:{free_port()}")
    nodes.start(1, join=[], bootstrap=True).close()
    with pytest.raises(accel.AccessError, match="1/node belongs to cluster"):
        nodes.start(1)
    with socket.create_connection(tuple(nodes.addresses[0].split(":"))) as stranger:
        stranger.sendall(b"GET / HTTP/1.0\r\n\r\n")
        wait_until(lambda: first.status().refused == 3, what="three refusals")
    assert (first.propose(b"x"), len(first.status().members)) == (1, 1)


@pytest.mark.parametrize("background", [False, True])
def test_waiting_while_holding_the_machine_is_refused_and_has_no_effect(nodes, background, caplog):
    node = nodes.start(0, background=background)
    with node.read():
        first = node.submit(b"a")
        first.add_done_callback(lambda _: node.propose(b"?", timeout=5))
        first.add_done_callback(lambda _: node.submit(b"c"))
        node.submit(b"b")
        for call in (node.tick, node.close, node.transfer, node.wait_ready, lambda: node.propose(b"?")):
            with pytest.raises(RuntimeError, match="use submit"):
                call()
    node.propose(b"")
    node.propose(b"d")
    assert nodes.machines[0].text == b"abcd"
    assert "use submit" in caplog.text


def test_a_snapshot_of_the_wrong_type_wedges_its_node(nodes):
    node = nodes.start(0, background=False, snapshot_every=2)
    nodes.machines[0].snapshot = lambda: "text"
    with pytest.raises(raft.WedgedError, match="return bytes, found str"):
        node.propose(b"x")


def test_a_mistyped_folder_is_neither_created_nor_called_damaged(nodes):
    with pytest.raises(accel.ArgumentError, match="check the path"):
        raft.recover(Journal(), nodes.folder / "1")
    with pytest.raises(accel.ArgumentError, match="bootstrap=True"):
        nodes.start(1, join=[])
    assert not (nodes.folder / "1").exists()


@pytest.mark.parametrize("background", [False, True])
def test_a_failing_state_machine_wedges_its_node(nodes, background):
    node = nodes.start(0, background=background)
    for command in (b"fail", b"next"):
        with pytest.raises(raft.WedgedError, match="broken"):
            node.propose(command)
    assert node.status().role == "wedged"


@pytest.mark.parametrize(("policy", "synced"), [("every_entry", 105), ("every_n", 100), ("explicit", 0)])
def test_the_log_syncs_by_policy_and_drops_a_torn_tail(tmp_path, policy, synced):
    with raft.WriteAheadLog(tmp_path, sync=policy) as log:
        assert [log.append(b"%d" % n, term=7) for n in range(1, 106)] == list(range(1, 106))
        assert log.synced_index == synced
        log.truncate_from(3)
        with pytest.raises(accel.StorageError, match="in use"):
            raft.WriteAheadLog(tmp_path)
    [segment] = tmp_path.glob("wal_*")
    segment.write_bytes(segment.read_bytes() + b"\x30\0\0\0torn")
    with raft.WriteAheadLog(tmp_path) as log:
        assert segment.stat().st_size == 50
        log.append(b"")
        assert log.read() == [(1, 7, b"1"), (2, 7, b"2"), (3, 0, b"")]


def test_the_sequencer_orders_the_streams_of_several_threads():
    sequencer = raft.Sequencer(64, first=10, index_size=100)
    with ThreadPoolExecutor(4) as pool:
        events = sorted(pool.map(lambda n: sequencer.assign(n % 64, offset=n, now_ns=n * 7919 % 1000), range(640)))
    assert [event.sequence for event in events] == list(range(10, 650))
    assert [event.timestamp_ns for event in events] == sorted(event.timestamp_ns for event in events)
    assert sequencer.statistics(63) == (10, max(event for event in events if event.stream == 63))
    assert (sequencer.lookup(549), sequencer.lookup(550), sequencer.range_from(647)) == (
        None,
        events[-100],
        events[-3:],
    )
    for wrong in (lambda: sequencer.assign(64), lambda: sequencer.assign(-1), lambda: raft.Sequencer(65)):
        with pytest.raises(accel.ArgumentError):
            wrong()
    assert sequencer.peek() == 650
    sequencer.reset(3)
    assert (sequencer.peek(), sequencer.range_from(0), sequencer.statistics(0)) == (3, [], (0, None))


def test_the_example(nodes):
    output = subprocess.check_output(
        [sys.executable, ROOT / "examples/replicated_counter.py", *nodes.addresses], text=True
    )
    assert output == "first leader: 40\nnext leader: 42\n"


@pytest.mark.soak
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("crate", ["raft", "raft/peers"])
@pytest.mark.parametrize("first", new_seeds(1))
def test_ten_thousand_seeds_and_clusters_mixed_with_raft_rs(crate, first):
    command = [shutil.which("cargo"), "test", "--release", "--locked"]
    environment = os.environ | {"SIM_SCALE": "20", "SIM_FIRST": str(first)}
    done = subprocess.run(command, cwd=ROOT / "accelerator" / crate, env=environment, check=False)
    assert done.returncode == 0


def test_a_restarted_node_is_ready_only_with_its_earlier_commands(nodes):
    for count in range(4):
        with nodes.start(0, join=[], election_timeout=0.03) as node:
            assert nodes.machines[0].text == b"x" * count
            node.propose(b"x")


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"election_timeout": 150}, "election_timeout of 0.03 to 60 seconds, found 150"),
        ({"election_timeout": float("nan")}, "election_timeout"),
        ({"snapshot_every": 0}, "snapshot_every"),
        ({"secret": "s" * 16}, "the secret to be bytes, found str"),
        ({"join": [], "bootstrap": False}, "holds no node yet"),
    ],
)
def test_a_bad_argument_is_named(nodes, options, text):
    (nodes.folder / "0" / "lost+found").mkdir(parents=True)
    with pytest.raises((accel.ArgumentError, TypeError), match=text):
        nodes.start(0, **options)


@pytest.mark.parametrize("also", [(), ("node",)])
def test_a_folder_without_its_log_is_not_taken_for_a_new_one(nodes, also):
    with nodes.start(0) as node:
        node.propose(b"kept")
    for name in (FIRST_SEGMENT, "synced", *also):
        (nodes.folder / "0" / name).unlink()
    for _ in range(2):
        with pytest.raises(accel.StorageError, match="is damaged"):
            nodes.start(0)


def test_a_removal_that_would_cost_the_majority_is_refused_right_after_a_death(nodes):
    leader, live, dead = (nodes.start(n, election_timeout=1) for n in range(3))
    dead_id = dead.status().id
    leader.propose(b"")
    dead.close()
    with pytest.raises(accel.BusyError, match="no majority") as refused:
        leader.remove(live.status().id)
    assert refused.value.code == "NO_MAJORITY"
    leader.remove(dead_id)
    assert (leader.propose(b"x"), len(leader.status().members)) == (1, 2)


def test_a_node_with_a_mistyped_address_is_told_so(nodes):
    nodes.start(0)
    typo = f"127.0.0.1:{free_port()}"
    options = {"bind": nodes.addresses[1], "join": nodes.addresses[:1], "secret": b"s" * 16}
    with (
        raft.Node(Journal(), nodes.folder / "1", typo, **options) as node,
        pytest.raises(TimeoutError, match=f"still a learner.*{typo}"),
    ):
        node.wait_ready(0.1)


@pytest.mark.parametrize("method", ["apply", "snapshot"])
def test_a_busy_machine_delays_no_submission_and_no_timeout(nodes, method):
    node, is_inside, may_return = nodes.start(0, snapshot_every=2), threading.Event(), threading.Event()
    wait_until(lambda: node.propose(b"") or node.status().snapshot > 1, what="a snapshot")
    original = getattr(nodes.machines[0], method)
    setattr(nodes.machines[0], method, lambda *given: (is_inside.set(), may_return.wait(), original(*given))[2])
    try:
        wait_until(lambda: node.submit(b"") and is_inside.is_set(), what="the machine to block")
        later = node.submit(b"a")
        with pytest.raises(TimeoutError, match="machine is busy"):
            node.propose(b"b", timeout=0.05)
        with pytest.raises(TimeoutError), node.read(timeout=0.05):
            pytest.fail("the machine is not still")
    finally:
        may_return.set()
    assert (later.result(60), node.propose(b"")) == (1, 2)


@pytest.mark.parametrize("timeout", ["5", -1, float("nan"), [1]], ids=repr)
def test_a_call_with_a_bad_timeout_has_no_effect(nodes, timeout):
    node, other = nodes.start(0), nodes.start(1)
    for call in (lambda: node.propose(b"x", timeout=timeout), lambda: node.remove(other.status().id, timeout=timeout)):
        with pytest.raises((TypeError, accel.ArgumentError), match="expected a timeout"):
            call()
    assert (node.propose(b""), len(node.status().members)) == (0, 2)


def test_a_node_and_a_sequencer_feed_the_standard_counters(nodes):
    counters, sequencer, node = (
        accel.Counters.heap(),
        raft.Sequencer(3),
        nodes.start(0, background=False, snapshot_every=2),
    )
    sequencer.assign()
    for counted in (sequencer, node):
        counted.count_into(counters)
    sequencer.assign(2)
    node.propose(b"x")
    wait_until(lambda: node.status().snapshot > 1, what="a snapshot")
    with pytest.raises(raft.WedgedError):
        node.propose(b"fail")
    values = {label: value for _, label, value in counters.snapshot()}
    assert values.pop("sys.started_at_ns") > 0
    assert values == {
        "clu.term": 2,
        "clu.elections": 1,
        "clu.entries.appended": 3,
        "clu.commit.index": 4,
        "clu.snapshots": 1,
        "clu.leader.changes": 1,
        "seq.messages.ordered": 2,
        "seq.streams": 3,
        "sys.errors": 1,
    }
