"""A wall clock that a test sets for the processes that it starts. The times of files stay the real ones."""

import os
import shutil
import struct
import subprocess
import time
from pathlib import Path

import pytest


class ShiftedClock:
    """It runs at the real speed. Processes follow it if they have its ``environment``."""

    def __init__(self, folder: Path, now_s: int) -> None:
        if shutil.which("cc") is None:
            pytest.skip("a C compiler is not installed")
        library = folder / "shifted_clock.so"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-std=gnu23", "-shared", "-fPIC", "-O2", "-o", library, source, "-ldl"], check=True)
        self._path = folder / "shift"
        self._path.touch()
        self.set(now_s)
        self.environment = {"LD_PRELOAD": str(library), "SHIFTED_CLOCK_FILE": str(self._path)}

    def set(self, now_s: int) -> None:
        """Step it for all processes at once."""
        # They have mapped the file, so it must not be truncated or replaced.
        with self._path.open("r+b") as file:
            os.write(file.fileno(), struct.pack("q", now_s - int(time.time())))
