"""Changing topics and groups while the log is in use."""

import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from tests.support.accelerator import accelerator
from tests.support.commands import run_command
from tests.support.processes import wait_until

accelerator()
from relay_accel import ArgumentError, BusyError, StorageError  # noqa: E402
from relay_accel.log import Publisher, RemoteLog, ServerOptions, Subscriber  # noqa: E402
from relay_accel.log.remote import connections  # noqa: E402
from relay_accel.log.remote.protocol import Api  # noqa: E402

KAFKA_DEFAULTS = {
    "delete.retention.ms": "86400000",
    "file.delete.delay.ms": "60000",
    "flush.messages": "9223372036854775807",
    "flush.ms": "9223372036854775807",
    "index.interval.bytes": "4096",
    "leader.replication.throttled.replicas": "",
    "min.cleanable.dirty.ratio": "0.5",
    "preallocate": "false",
    "segment.index.bytes": "10485760",
    "segment.jitter.ms": "0",
    "unclean.leader.election.enable": "false",
}


def test_settings_without_effect_are_accepted_and_those_that_promise_something_are_not(log):
    log.create_topic("copy", settings=KAFKA_DEFAULTS)
    assert log.topic("copy").settings.items() >= KAFKA_DEFAULTS.items()
    for name, value in (("flush.messages", 1), ("remote.storage.enable", True), ("preallocate", 7), ("prealocate", 1)):
        with pytest.raises(ArgumentError, match=name):
            log.create_topic("other", settings={name: value})


def test_num_partitions_applies_on_demand_and_without_a_number(log):
    config = {"bootstrap.servers": log.serve(ServerOptions(port=0, num_partitions=3)).address}
    admin = AdminClient(config)
    admin.create_topics([NewTopic("plain")])["plain"].result()
    Producer(config).list_topics("demanded", timeout=60)
    assert log.partition_count("plain") == log.partition_count("demanded") == 3
    [described] = admin.describe_configs([ConfigResource("broker", "0")]).values()
    assert described.result()["num.partitions"].value == "3"


def test_creations_that_wait_for_the_disk_stall_no_other_client(log, server, tmp_path):
    def create(name):
        with RemoteLog(server.address, timeout=600) as remote:
            remote.create_topic(name)

    # Reading this pipe blocks the creation of "a" until the test opens its other end.
    (folder := tmp_path / "log/a-0").mkdir()
    subprocess.run(["mkfifo", folder / "reserved"], check=True)
    config = {"bootstrap.servers": server.address}
    with ThreadPoolExecutor(5) as pool, RemoteLog(server.address) as remote:
        waiting = [pool.submit(create, "a")]
        try:
            wait_until((folder / "start").exists, what="the creation to begin")
            waiting += [pool.submit(create, name) for name in "bc"]
            waiting += [pool.submit(Producer(config).list_topics, name, 600) for name in "de"]
            for _ in range(20):
                Publisher(remote, "t").publish_batch([b"x"])
                assert (remote.streams(), remote.groups()) == ([], [])
            assert not any(one.done() for one in waiting)
        finally:
            (folder / "reserved").write_bytes(b"")
            (folder / "reserved").unlink()
        for one in waiting:
            one.result()


def test_a_change_whose_answer_is_lost_succeeds_and_a_wrong_one_still_fails(log, server, monkeypatch):
    exchange, attempts = connections._round_trip, []

    def lossy(stream, api, *rest):
        answer = exchange(stream, api, *rest)
        attempts.append(api)
        if api.name.startswith(("CREATE", "DELETE")) and attempts.count(api) % 2:
            raise ConnectionResetError
        return answer

    monkeypatch.setattr(connections, "_round_trip", lossy)
    log.commit("g", {("t", 0): 0})
    with RemoteLog(server.address) as remote:
        for change in (
            lambda: remote.create_topic("new"),
            lambda: remote.update_topic("new", partitions=2),
            lambda: remote.delete_topic("new"),
            lambda: remote.delete_group("g"),
        ):
            change()
            with pytest.raises((StorageError, ArgumentError)):
                change()
    assert attempts.count(Api.CREATE_TOPICS) == 4


@pytest.mark.parametrize("auto_commit", ["before", "after", "off"])
@pytest.mark.parametrize("is_overtaken", [True, False])
def test_a_stalled_member_repeats_nothing_and_moves_no_commit_back(log, monkeypatch, auto_commit, is_overtaken):
    Publisher(log, "t").publish_batch([b"x"] * 10)
    with Subscriber(log, "t", group="g", auto_commit=auto_commit) as slow:
        assert slow.poll(60).offset == 0
        # What 31 s without a poll do.
        log.leave_group("g", slow._member)
        monkeypatch.setattr("relay_accel.log.subscriber.monotonic", lambda: time.monotonic() + 31)
        if is_overtaken:
            with Subscriber(log, "t", group="g", auto_commit="before") as other:
                assert other.poll_batch(timeout=60)[-1].offset == 9
        with pytest.raises(BusyError) if is_overtaken else nullcontext():
            slow.commit()
        Publisher(log, "t").publish_batch([b"x"])
        assert slow.poll(60).offset == (10 if is_overtaken else 1)
        assert log.committed("g")["t", 0] >= (10 if is_overtaken else 1)


def test_a_refused_append_prints_one_message(log, server):
    log.update_topic("t", settings={"max.message.bytes": 10})
    command = [sys.executable, "-c", "from relay.cli import main; main()", "log", "append", "t", "hello"]
    done = subprocess.run([*command, f"--server={server.address}"], capture_output=True, text=True, check=False)
    assert done.returncode
    assert "max.message.bytes" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("is_served", [True, False])
def test_the_commands(log, server, tmp_path, is_served):
    def relay(line, code=0):
        where = f"--server={server.address}" if is_served else f"--data={tmp_path}/log"
        done = run_command(["log", *line.split(), where], environment={})
        assert done.returncode == code, done.stderr
        return [tuple(json.loads(row).values()) for row in done.stdout.splitlines()] if "--json" in line else None

    Publisher(log, "t").publish_batch([b"x"] * 5)
    log.commit("g", {("t", 0): 1})
    size = log.topic("t").partitions[0].size
    if is_served:
        assert dict(relay("stats --json"))["records_appended"] == 5
        assert server.address in dict(relay("clients --json")).values()
    else:
        log.close()
        relay("stats", code=2)
    relay("alter t --partitions 4 --set retention.ms=5000000")
    for wrong in (
        "alter t",
        "alter t --partitions 2 --set retention.ms=1",
        "alter t --set x=1",
        "purge t --yes --before 2",
    ):
        relay(wrong, code=2)
    assert dict(relay("settings t --json"))["retention.ms"] == "5000000"
    relay("alter t --set retention.ms=1000000007000000")
    relay("alter t --set retention.ms=6000000")
    assert dict(relay("settings t --json"))["retention.ms"] == "1000000006000000"
    relay("alter t --release")
    assert dict(relay("settings t --json"))["retention.ms"] == "6000000"
    assert relay("sizes --json") == [("t", 0, size), ("t", 1, 0), ("t", 2, 0), ("t", 3, 0)]
    relay("purge t --yes --partition 0 --before 2")
    assert relay("list --json")[0] == ("t", 0, 2, 5)
    relay("purge t --yes")
    assert relay("list --json")[0] == ("t", 0, 5, 5)
    relay("delete-group g --yes")
    relay("delete-group g --yes", code=3)
    assert relay("groups --json") == []
