"""How the segments of a spill pass from an ingestor that has ended to another, which may be running."""

from __future__ import annotations

from pathlib import Path

__all__ = ["SEGMENT_SUFFIX", "transfer_segments", "transferred_segments"]

SEGMENT_SUFFIX = ".spill"
_ADOPTED_FOLDER = "adopted"
"""The subfolder for segments from other spills. They wait there because only a spill's owner numbers its segments."""


def transfer_segments(source: Path, target: Path) -> None:
    """Move the segments of a spill that nobody uses to another spill.

    Raises:
        OSError: the disk refuses. What was not moved stays.
    """
    for segment in sorted(source.glob(f"*{SEGMENT_SUFFIX}")):
        inbox = target / _ADOPTED_FOLDER
        inbox.mkdir(parents=True, exist_ok=True)
        # The inode makes the name unique, because segment numbers restart whenever a spill is empty.
        segment.rename(inbox / f"{source.name}-{segment.stem}-{segment.stat().st_ino}{SEGMENT_SUFFIX}")


def transferred_segments(folder: Path) -> list[Path]:
    """Return the segments that other ingestors have left to this spill, sorted by origin and age."""
    return sorted((folder / _ADOPTED_FOLDER).glob(f"*{SEGMENT_SUFFIX}"))
