"""Records rings and UDP streams in the log, and replays them."""

from relay_accel.archive.catalog import SegmentInfo
from relay_accel.archive.entries import Entry
from relay_accel.archive.files import Imported, export_files, import_files
from relay_accel.archive.recorder import Recorder
from relay_accel.archive.recording import Recording, recordings
from relay_accel.archive.replay import Replay

__all__ = [
    "Entry",
    "Imported",
    "Recorder",
    "Recording",
    "Replay",
    "SegmentInfo",
    "export_files",
    "import_files",
    "recordings",
]
