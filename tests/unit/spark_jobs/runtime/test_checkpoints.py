"""One run of a job on one checkpoint folder."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from relay.errors import SettingsError
from spark_jobs.runtime.checkpoints import lock_checkpoints, new_checkpoint


def test_a_second_run_is_refused_with_the_pid_of_the_first(tmp_path: Path) -> None:
    first = lock_checkpoints(str(tmp_path), job="history")
    with pytest.raises(SettingsError, match=f"another history job .pid {os.getpid()}"):
        lock_checkpoints(str(tmp_path), job="history")
    lock_checkpoints(str(tmp_path), job="other").close()
    first.close()
    lock_checkpoints(str(tmp_path), job="history").close()


def test_a_folder_that_cannot_be_made_is_an_error_with_words(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(SettingsError, match="cannot use the checkpoint folder"):
        lock_checkpoints(str(tmp_path / "file" / "below"), job="history")


def test_the_checkpoint_is_local_and_temporary_even_if_snapshots_are_on_an_object_store() -> None:
    with new_checkpoint("s3a://bucket/x/", job="history") as folder:
        assert Path(folder).is_dir()
    assert not Path(folder).exists()


def test_a_checkpoint_of_an_earlier_run_whole_or_without_its_metadata_is_never_continued_case_139(
    tmp_path: Path,
) -> None:
    """Where the job has come to is in the tables' commits: a damaged checkpoint neither stops nor misleads a start."""
    damaged = tmp_path / "history" / "killed-run"
    (damaged / "offsets").mkdir(parents=True)
    (damaged / "offsets" / "7").write_text("v1")
    with new_checkpoint(str(tmp_path), job="history") as fresh:
        assert list((tmp_path / "history").rglob("*")) == [Path(fresh)]
