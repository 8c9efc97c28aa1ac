"""An archive that Java would ignore is not taken for the installation's own."""

import os
from types import SimpleNamespace

import pytest

from relay.supervisor.java import Java
from relay.supervisor.planning.class_archive import class_archive, remove_old_archives

FILES = ("java/lib/server/classes.jsa", "spark-1/iceberg.jar", "pyspark/jars/spark-core.jar")


@pytest.fixture
def archive(tmp_path, monkeypatch):
    for name in FILES:
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()

    def with_spark_in(folder="pyspark"):
        spec = SimpleNamespace(origin=tmp_path / folder / "__init__.py")
        with monkeypatch.context() as patch:
            patch.setattr("importlib.util.find_spec", lambda _: spec)
            return class_archive(tmp_path / "spark-1", Java(tmp_path / "java", 17, "PATH"))

    return with_spark_in


@pytest.mark.parametrize("name", FILES)
def test_a_file_that_is_installed_anew_needs_another_archive(tmp_path, archive, name):
    before = archive()
    assert archive() == before
    os.utime(tmp_path / name, (1, 1))
    assert archive() != before


def test_a_moved_installation_needs_another_archive(tmp_path, archive):
    before = archive()
    (tmp_path / "pyspark").rename(tmp_path / "moved")
    assert archive("moved") != before


def test_only_the_oldest_archives_and_abandoned_drafts_are_removed(tmp_path, monkeypatch):
    monkeypatch.setenv("RELAY_CACHE", str(tmp_path))
    newest = ["spark-d.jsa", "spark-c.jsa", "spark-b.jsa", "spark-a.jsa"]
    for second, name in enumerate(["spark.lock", "spark-e.jsa", *newest, "spark-a.4711"]):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (second, second))
    (tmp_path / "spark-f.4712").touch()
    remove_old_archives()
    assert {path.name for path in tmp_path.iterdir()} == {"spark.lock", *newest, "spark-f.4712"}
