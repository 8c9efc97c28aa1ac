"""The disk budget lists a folder of data files again only when it has changed."""

import os

from relay.disk.lake_size import LakeSize
from relay.disk.usage import occupied_bytes


def test_an_old_day_is_listed_once_and_every_change_is_counted(tmp_path, monkeypatch):
    def noting(folder, scandir=os.scandir):
        listed.append(folder)
        return scandir(folder)

    day = tmp_path / "day"
    day.mkdir()
    (day / "a.parquet").write_bytes(b"x" * 9_000)
    (tmp_path / "catalog.db").touch()
    for folder in (day, tmp_path):
        os.utime(folder, (1, 1))
    size = LakeSize(tmp_path)
    size.occupied_bytes()
    listed = []
    monkeypatch.setattr(os, "scandir", noting)
    (tmp_path / "catalog.db").write_bytes(b"x" * 9_000)
    measured = size.occupied_bytes()
    assert listed == [str(tmp_path)]
    assert measured == occupied_bytes(tmp_path)
    (day / "a.parquet").unlink()
    assert size.occupied_bytes() == occupied_bytes(tmp_path) < measured
