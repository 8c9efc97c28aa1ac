"""Small disks of a test's own, which it can fill or cut the power of. They need root."""

import fcntl
import os
import struct
import subprocess
from contextlib import contextmanager, suppress

import pytest

from tests.support.processes import wait_until

_SHUTDOWN = 0x8004587D
_WITHOUT_FLUSH = 2
"""ext4's EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH: neither data nor the journal is written any more."""


class Disk:
    def __init__(self, folder, source):
        self.folder = folder
        self._source = source
        self._ballast = folder / "ballast"

    def mount(self):
        _run("mount", *self._source, self.folder)

    def unmount(self):
        subprocess.run(["umount", "--lazy", self.folder], check=False, capture_output=True)

    @property
    def free_bytes(self):
        state = os.statvfs(self.folder)
        return state.f_bavail * state.f_frsize

    def fill(self, leave=0):
        """Take the free space at once, as another program might."""
        assert os.path.ismount(self.folder)
        with self._ballast.open("ab", buffering=0) as file, suppress(OSError):
            if (most := self.free_bytes - leave - 2**20) > 0:
                os.posix_fallocate(file.fileno(), file.tell(), most)
            while self.free_bytes > leave:
                file.write(bytes(4096))

    def make_room(self):
        self._ballast.unlink()

    def cut_power(self):
        """From now on nothing reaches the image."""
        descriptor = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _SHUTDOWN, struct.pack("I", _WITHOUT_FLUSH))
        finally:
            os.close(descriptor)

    def power_on(self):
        # A killed process counts as ended while its other threads still hold files.
        wait_until(
            lambda: subprocess.run(["umount", self.folder], check=False).returncode == 0, what="the disk to be free"
        )
        self.mount()


def memory_disk(folder, mebibytes, inodes=4_096):
    return _mounted(Disk(folder, ("-t", "tmpfs", "-o", f"size={mebibytes}m,nr_inodes={inodes}", "tmpfs")))


def image_disk(folder, mebibytes):
    image = folder.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(mebibytes << 20)
    _run("mkfs.ext4", "-q", "-b", "4096", "-m", "0", image)
    return _mounted(Disk(folder, ("-o", "loop", image)), image)


@contextmanager
def _mounted(disk, image=None):
    disk.folder.mkdir(exist_ok=True)
    disk.mount()
    try:
        yield disk
    finally:
        disk.unmount()
        if image is not None:
            image.unlink()


def _run(*command):
    if os.geteuid() != 0:
        pytest.skip("a small disk needs root")
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        pytest.skip(f"a small disk needs {command[0]}")
    if done.returncode:
        pytest.skip(f"this machine does not allow a small disk: {done.stderr.strip()}")
