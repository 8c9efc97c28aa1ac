"""The network client under failures, its pure parts, and ``relay log``."""

import io
import json
import random
from contextlib import suppress

import pytest

from tests.support.accelerator import accelerator
from tests.support.commands import run_command
from tests.support.processes import free_port, wait_until

accelerator()
from relay_accel import ArgumentError  # noqa: E402
from relay_accel.log import Log, Publisher, RemoteLog, ServerOptions, Subscriber  # noqa: E402
from relay_accel.log.remote import connections  # noqa: E402
from relay_accel.log.remote.assignor import assign  # noqa: E402
from relay_accel.log.remote.protocol import Api  # noqa: E402
from relay_accel.log.remote.streams import Address  # noqa: E402


def test_a_batch_whose_answer_is_lost_is_stored_once(log, server, monkeypatch):
    exchange, attempts = connections._round_trip, []

    def lossy(stream, api, *rest):
        answer = exchange(stream, api, *rest)
        attempts.append(api)
        if api is Api.PRODUCE and attempts.count(api) % 2:
            raise ConnectionResetError
        return answer

    monkeypatch.setattr(connections, "_round_trip", lossy)
    with RemoteLog(server.address) as remote:
        assert [Publisher(remote, "t").publish_batch([b"x"])[0].offsets.start for _ in range(3)] == [0, 1, 2]
    assert (attempts.count(Api.PRODUCE), log.topic("t").partitions[0].end) == (6, 3)


def test_clients_continue_after_a_restart_and_closing_stores_what_is_queued(log, tmp_path):
    options = ServerOptions(port=free_port())
    remote = RemoteLog(log.serve(options).address)
    publisher, subscriber = Publisher(remote, "t", linger=3600), Subscriber(remote, "t", group="g")
    publisher.publish_batch([b"before"])
    subscriber.commit(subscriber.poll(60))
    log.close()
    with pytest.raises(ConnectionError, match="cannot connect"):
        RemoteLog(f"127.0.0.1:{options.port}")
    with Log(tmp_path / "log") as again:
        again.serve(options)
        assert wait_until(lambda: subscriber.poll(0) or again.groups()[0].state == "Stable", what="the join") is True
        publisher.publish_batch([b"after"])
        subscriber.commit(subscriber.poll(60))
        publisher.publish(b"queued")
        remote.close()
        assert (again.committed("g"), again.topic("t").partitions[0].end) == ({("t", 0): 2}, 3)


def test_a_forked_child_is_told_to_connect_itself(server, monkeypatch):
    with RemoteLog(server.address) as remote, monkeypatch.context() as patch:
        patch.setattr("os.getpid", lambda: -1)
        with pytest.raises(RuntimeError, match="after a fork"):
            remote.topics()


def test_no_partition_has_two_owners_and_two_rounds_balance_a_group():
    rng, members, count = random.Random(3), {}, 1
    for step in range(300):
        members = {member: owned for member, owned in members.items() if rng.random() < 0.8} | {str(step): {"t": []}}
        count += rng.random() < 0.1
        for _ in range(2):
            owners = {index: member for member, owned in members.items() for index in owned["t"]}
            members = assign(members, {"t": count})
            assert all(owners.get(index, member) == member for member in members for index in members[member]["t"])
        assert sorted(index for owned in members.values() for index in owned["t"]) == list(range(count))
        assert {len(owned["t"]) - count // len(members) for owned in members.values()} <= {0, 1}


def test_random_responses_decode_or_raise_a_connection_error():
    rng, decoded = random.Random(5), set()
    for api in list(Api) * 300:
        with suppress(ConnectionError):
            api.response(api.value[0].to_bytes(4) + bytes(rng.choices([0] * 9 + [1, 2, 127, 255], k=rng.randrange(99))))
            decoded.add(api)
    assert decoded == set(Api)


def test_connection_strings_are_checked_and_never_quoted():
    address = Address.parse("tls://ann:s%40cret@[::1]:9?timeout=2")
    assert (str(address), address.password, address.timeout) == ("tls://[::1]:9", "s@cret", 2)
    for wrong in ("ftp://a:secret@h:1", "a:secret", "h:1?token=secret", "h:1?timeout=nan", "h:1?x=1", "h:1?ca_file=f"):
        with pytest.raises(ArgumentError) as raised:
            Address.parse(wrong)
        assert "secret" not in str(raised.value)


@pytest.mark.parametrize("is_served", [True, False])
def test_the_commands(log, server, tmp_path, monkeypatch, is_served):
    def relay(line, code=0):
        where = f"--server={server.address}" if is_served and line != "verify" else f"--data={tmp_path}/log"
        done = run_command(["log", *line.split(), where], environment={})
        assert done.returncode == code, done.stderr
        return done.stdout

    def tail(options):
        return [json.loads(line)["value"] for line in relay(f"tail s.a --json {options}").splitlines()]

    if not is_served:
        relay("list", code=1)
        log.close()
    relay("create s.a --set retention.ms=-1")
    relay("append s.a first second --key k --header a=b")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"third\n\xff")))
    relay("append s.a")
    assert relay("list --stream s").split() == ["topic", "partition", "start", "end", "s.a", "0", "0", "4"]
    assert tail("") == tail("--from 2001-01-01") == ["first", "second", "third", "/w=="]
    assert tail("--from -3 --follow --count 1") == ["second"]
    assert tail("--group g --count 2") + tail("--group g --count 1") == ["first", "second", "third"]
    assert json.loads(relay("groups --json"))["lag"] == 1
    for wrong, code in (("create s.a", 3), ("tail nothing", 3), ("tail s.a --from soon", 2), ("create b --set x=1", 2)):
        relay(wrong, code)
    assert "intact records: 4" in relay("verify")
    [segment] = tmp_path.glob("log/s.a-0/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"first", b"worst"))
    assert f"{segment} is damaged at position 0" in relay("verify", code=1)
    relay("delete s.a --yes")
    assert not segment.exists()


def test_tail_can_move_a_group_whose_records_were_deleted(log, server):
    def tail(*options):
        return run_command(["log", "tail", "t", "--json", f"--server={server.address}", *options], environment={})

    Publisher(log, "t").publish_batch([b"a", b"b", b"c"])
    log.commit("g", {("t", 0): 1})
    log.delete_records("t", before=2)
    assert "--from first" in tail("--group=g").stderr
    assert tail("--group=g", "--from=first", "--count=0").returncode == 0
    assert json.loads(tail("--group=g").stdout)["value"] == "c"
    assert tail("--from=-0").stdout == ""


def test_the_commands_say_what_to_do_about_a_wrong_topic_or_folder(server, tmp_path):
    missing = run_command(["log", "tail", "nothing", f"--server={server.address}"], environment={})
    assert "`relay log list`" in missing.stderr
    (tmp_path / "eventlog" / "catalog").mkdir(parents=True)
    outer = run_command(["log", "list", f"--data={tmp_path}"], environment={})
    assert f"use --data {tmp_path}/eventlog" in outer.stderr


@pytest.fixture
def wide(log):
    log.create_topic("wide", partitions=20)
    with Publisher(log, "wide") as publisher:
        for index in range(20):
            publisher.publish_batch([b"a", b"b"], partition=index)


def test_many_partitions_are_read_once_and_only_changed_offsets_are_committed(log, server, wide, monkeypatch):
    with RemoteLog(server.address) as remote:
        commit, sizes = remote.commit, []

        def counted(group, offsets, **member):
            sizes.append(len(offsets))
            commit(group, offsets, **member)

        monkeypatch.setattr(remote, "commit", counted)
        with Subscriber(remote, "wide", group="g", auto_commit="after") as subscriber:
            assert sorted(subscriber.poll_batch(timeout=60).partition for _ in range(20)) == list(range(20))
    assert log.stats()["bytes_read"] == sum(partition.size for partition in log.topic("wide").partitions)
    assert (sizes, log.committed("g")) == ([20] + [1] * 19, {("wide", index): 2 for index in range(20)})


def test_records_that_were_fetched_ahead_follow_a_seek_and_an_unsubscribe(server, wide):
    with RemoteLog(server.address) as remote, Subscriber(remote, "wide", "t") as subscriber:
        subscriber.poll_batch(timeout=60)
        subscriber.seek(1, topic="wide")
        assert subscriber.poll_batch(timeout=60).values() == [b"b"]
        subscriber.unsubscribe("wide")
        assert subscriber.poll(0) is None
