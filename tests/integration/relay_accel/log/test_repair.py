"""Damaged folders: what a start says, and what ``relay log repair`` keeps."""

import random
import shutil
import subprocess
import sys

import pytest

from tests.support.accelerator import accelerator
from tests.support.commands import run_command

accelerator()
from relay_accel import StorageError  # noqa: E402
from relay_accel.log import Log, Publisher, RemoteLog, ServerOptions, Subscriber, repair, verify  # noqa: E402

VALUES = [b"%03d" % number * 100 for number in range(12)]
SETTINGS = {"segment.bytes": "1200", "retention.ms": "123456789"}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """Partition 0 of "t" has four segments of three batches, and the group "g" has read half of it."""
    folder = tmp_path_factory.mktemp("original")
    with Log(folder) as log:
        log.create_topic("gone")
        log.create_topic("t")
        log.delete_topic("gone")
        log.update_topic("t", partitions=2, settings=SETTINGS)
        with RemoteLog(log.serve(ServerOptions(port=0)).address) as remote:
            for value in VALUES:
                Publisher(remote, "t").publish_batch([value], partition=0)
        log.commit("g", {("t", 0): 6})
        return folder, log.topic("t").id


@pytest.fixture
def folder(original, tmp_path):
    return shutil.copytree(original[0], tmp_path / "log")


def files(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


def flip(path, position):
    content = bytearray(path.read_bytes())
    content[position] ^= 1
    path.write_bytes(content)


def read(log):
    with Subscriber(log, "t") as subscriber:
        found = {}
        while subscriber.stats()["lag"]:
            found |= {message.offset: message.value for message in subscriber.poll_batch(timeout=0)}
        return found


def repaired(folder):
    """Return the findings, which a dry run must foretell without a change, and which a second run must not meet."""
    before = files(folder)
    foretold = repair(folder, dry_run=True)
    assert files(folder) == before
    assert repair(folder) == foretold
    assert (verify(folder).damage, repair(folder)) == ([], [])
    return "\n".join(foretold)


def test_an_intact_log_is_left_alone_and_a_running_one_is_refused(folder):
    before = files(folder)
    assert repair(folder) == []
    assert files(folder) == before
    with Log(folder), pytest.raises(StorageError, match="in use"):
        repair(folder)


@pytest.mark.parametrize("seed", range(8))
def test_no_flipped_bit_in_the_catalog_costs_a_topic_a_setting_or_a_commit(folder, original, seed):
    [segment] = folder.glob("catalog/*.log")
    eighth = segment.stat().st_size // 8
    flip(segment, seed * eighth + random.Random(seed).randrange(eighth))
    with pytest.raises(StorageError, match="relay log repair"):
        Log(folder)
    assert "catalog is rebuilt" in repaired(folder)
    with Log(folder) as log, RemoteLog(log.serve(ServerOptions(port=0)).address) as remote:
        [topic] = log.topics()
        assert (topic.id, len(topic.partitions), log.committed("g")) == (original[1], 2, {("t", 0): 6})
        assert topic.settings.items() >= SETTINGS.items()
        # A producer id that was issued again would make this batch pass for a repeat.
        Publisher(remote, "t").publish_batch([b"new"], partition=0)
        assert read(log) == dict(enumerate([*VALUES, b"new"]))


def test_a_topic_without_catalog_or_copy_is_rebuilt_with_retention_off(folder):
    shutil.rmtree(folder / "catalog")
    (folder / "t-0/topic").unlink()
    (folder / "notes-2024").mkdir()
    assert "its settings and its groups' offsets are lost" in repaired(folder)
    with Log(folder) as log:
        [topic] = log.topics()
        assert (len(topic.partitions), topic.settings["retention.ms"]) == (2, "-1")
        assert read(log) == dict(enumerate(VALUES))


@pytest.mark.parametrize("is_started_first", [False, True])
@pytest.mark.parametrize(
    ("index", "harm", "lost"),
    [
        (1, lambda path: flip(path, 500), [4]),
        (3, lambda path: flip(path, -1), [11]),
        (0, lambda path: flip(path, 100), [0]),
        (2, lambda path: path.write_bytes(path.read_bytes()[:500]), [7, 8]),
        (2, lambda path: path.write_bytes(b""), [6, 7, 8]),
        (0, None, [0, 1, 2]),
        (1, None, [3, 4, 5]),
        (3, None, [9, 10, 11]),
    ],
)
def test_a_damaged_segment_is_named_and_costs_only_its_unreadable_records(folder, index, harm, lost, is_started_first):
    segment = sorted(folder.glob("t-0/*.log"))[index]
    harm(segment) if harm else segment.unlink()
    if is_started_first:
        Log(folder).close()
    [damage] = verify(folder).damage
    assert (damage.file, list(damage.offsets)) == (segment, lost)
    assert ("is missing" in damage.description) == (harm is None)
    assert repaired(folder) == damage.description
    with Log(folder) as log:
        assert Publisher(log, "t").publish_batch([b"new"], partition=0)[0].offsets.start == 12
        assert read(log) == {offset: value for offset, value in enumerate([*VALUES, b"new"]) if offset not in lost}
        assert log.take_events() == []


def test_damage_is_not_taken_for_a_torn_write_when_the_mark_is_lost_too(folder):
    segment = max(folder.glob("t-0/*.log"))
    flip(segment, 100)
    for path in (folder / "t-0/synced", segment.with_suffix(".checkpoint")):
        path.unlink()
    assert "offsets 9 to 9" in repaired(folder)
    with Log(folder) as log:
        assert set(read(log)) == set(range(12)) - {9}


@pytest.mark.parametrize("is_repaired", [True, False])
def test_a_lost_partition_reuses_no_offset_and_its_group_gets_every_new_record(folder, is_repaired):
    shutil.rmtree(folder / "t-0")
    with pytest.raises(StorageError, match=r"t-0 is missing.*relay log repair"):
        Log(folder)
    assert [damage.file for damage in verify(folder).damage] == [folder / "t-0"]
    if is_repaired:
        assert "all its records are lost" in repaired(folder)
    else:
        (folder / "t-0").mkdir()
    with Log(folder) as log:
        assert [name for name, _ in log.take_events()] == ([] if is_repaired else ["records_lost"])
        assert Publisher(log, "t").publish_batch(VALUES, partition=0)[0].offsets.start >= len(VALUES)
    with Log(folder) as log, Subscriber(log, "t", group="g") as subscriber:
        assert [message.value for message in subscriber.poll_batch(timeout=60)] == VALUES


def test_the_command_says_what_it_did(folder):
    def relay(*words):
        return run_command(["log", *words, f"--data={folder}"], environment={})

    shutil.rmtree(folder / "catalog")
    assert "relay log repair" in relay("list").stderr
    assert relay("repair", "--dry-run").stdout.endswith("dry run: nothing was changed\n")
    assert "topic t is restored" in relay("repair").stdout
    assert relay("repair").stdout == "nothing is damaged\n"


def test_a_start_with_too_few_open_files_names_the_limit(tmp_path):
    with Log(tmp_path) as log:
        log.create_topic("t", partitions=16)
    code = "import resource as r, sys, relay_accel.log as l; r.setrlimit(r.RLIMIT_NOFILE, (24, 24)); l.Log(sys.argv[1])"
    done = subprocess.run([sys.executable, "-c", code, tmp_path], capture_output=True, text=True, check=False)
    assert "ulimit -n" in done.stderr


@pytest.mark.parametrize("is_emptied", [False, True])
def test_lost_commits_of_groups_stop_the_start_until_a_repair_has_said_so(folder, is_emptied):
    shutil.rmtree(folder / "offsets")
    if is_emptied:
        (folder / "offsets").mkdir()
    for is_dry_run in (True, False):
        with pytest.raises(StorageError, match="offsets is missing or empty"):
            Log(folder)
        assert "every group starts at" in "".join(repair(folder, dry_run=is_dry_run))
    with Log(folder) as log:
        assert list(read(log).values()) == VALUES
