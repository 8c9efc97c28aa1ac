"""Lists the segment files of a log server on this machine. Kafka and the embedded log name them alike."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from relay.disk.budget import Segment

__all__ = ["closed_segments"]


def closed_segments(folder: Path, topics: Collection[str]) -> Iterator[Segment]:
    """Yield all but the newest segment of each partition: ``TOPIC-PARTITION/FIRST_OFFSET.log``.

    Args:
        folder: contains the partition folders, directly or under ``data``.
    """
    for place in (*folder.glob("*-*"), *folder.glob("data/*-*")):
        topic, _, partition = place.name.rpartition("-")
        if topic not in topics or not partition.isdigit():
            continue
        files = sorted(path for path in place.glob("*.log") if path.stem.isdigit())
        for path, following in pairwise(files):
            with suppress(FileNotFoundError):
                found = path.stat()
                yield Segment(found.st_mtime_ns, topic, int(partition), int(following.stem), found.st_size)
