"""An operator's mistakes with a member's files never replace the job table silently."""

from __future__ import annotations

from contextlib import contextmanager
from importlib import import_module

import pytest

from relay.errors import SettingsError, StorageError
from relay.manager.settings import ManagerSettings
from relay.manager.store_sqlite import SqliteJobStore
from tests.support.accelerator import accelerator
from tests.support.processes import free_port, wait_until

accelerator()
folder = import_module("relay.manager.cluster.folder")
removal = import_module("relay.manager.cluster.removal")


def founder(path, **changes):
    return ManagerSettings(
        store_path=path / "jobs.sqlite",
        catalog_uri="sqlite:///unused",
        warehouse="file:///unused",
        cluster=True,
        cluster_address=f"127.0.0.1:{free_port()}",
        **changes,
    )


@contextmanager
def running(settings):
    with (
        folder.translated_errors(settings),
        folder.open_replica(settings) as replica,
        folder.start_node(settings, replica, lambda: False) as node,
    ):
        yield node


def test_a_founder_with_a_table_does_not_join_a_running_cluster(tmp_path):
    other = founder(tmp_path / "other")
    own = founder(tmp_path, cluster_join=[other.cluster_address])
    SqliteJobStore(own.store_path).close()
    with running(other), pytest.raises(SettingsError, match="belongs to cluster"), running(own):
        pass
    assert own.store_path.exists()
    with running(own) as node:
        node.wait_ready(60)


def test_a_member_without_its_log_is_still_a_member(tmp_path):
    with running(settings := founder(tmp_path)):
        [segment] = settings.raft_folder.glob("wal_*")
    segment.unlink()
    assert settings.is_member


def test_rejoining_with_an_unreadable_secret_leaves_the_files(tmp_path):
    with running(founder(tmp_path)):
        settings = founder(tmp_path, cluster_join=[f"127.0.0.1:{free_port()}"], cluster_secret_file=tmp_path / "typo")
    with pytest.raises(SettingsError, match="typo"):
        folder.set_aside_for_rejoin(settings)
    assert settings.is_member


def test_a_refused_removal_and_a_removed_member_say_what_to_do(tmp_path):
    first = founder(tmp_path / "first", election_timeout_ms=3000, stall_timeout_seconds=600)
    second = founder(tmp_path / "second", cluster_join=[first.cluster_address], election_timeout_ms=3000)
    second = second.model_copy(update={"cluster": False})

    def refusal(settings, node, address):
        (settings.raft_folder / "remove.request").write_text(address)
        removal.serve_removal(settings.raft_folder, node)
        return (settings.raft_folder / "remove.reply").read_text()

    with running(first) as leader:
        leader.wait_ready(60)
        with running(second) as follower:
            follower.wait_ready(60)
            assert f"machine of the leader, {first.cluster_address}" in refusal(second, follower, first.cluster_address)
            assert "cannot remove itself" in refusal(first, leader, first.cluster_address)
            wait_until(lambda: not refusal(first, leader, second.cluster_address), what="the removal")
            with pytest.raises(StorageError, match="leave it stopped"), folder.translated_errors(second):
                wait_until(follower.tick, what="the removed member to stop")
            assert "no manager leads" in refusal(second, follower, first.cluster_address)
