"""How ``relay restart`` talks to the supervisor: through files in the data folder, which only its owner can write.

::

    run/restart-ID.request    JSON, from the command; the supervisor removes it when it begins
    run/restart-ID.progress   a line of JSON for each step; the last one has the exit code
"""

from __future__ import annotations

import json
import time
from collections.abc import Generator, Mapping
from contextlib import suppress
from pathlib import Path

from relay.access.files import write_private
from relay.disk.room import FREE_BY_HAND, SpaceNeed, low_space_message, release_reserve_if_full
from relay.errors import RelayError, RetryableError
from relay.supervisor.folder.data_folder import read_state

__all__ = ["RestartRequest", "ask_for_restart", "forget_requests", "next_request"]


class RestartRequest:
    """A ``relay restart`` request that the supervisor has read and removed from the data folder.

    Attributes:
        environment: the settings in the command's environment.
    """

    def __init__(self, path: Path) -> None:
        self._progress = path.with_suffix(".progress")
        try:
            self.environment: dict[str, str] = json.loads(path.read_text())["environment"]
        finally:
            path.unlink(missing_ok=True)

    def tell(self, text: str, exit_code: int | None = None) -> None:
        """Send a progress line to the waiting ``relay restart``. A line with an exit code is the last."""
        with suppress(OSError), self._progress.open("a") as progress:
            progress.write(json.dumps({"text": text, "exit_code": exit_code}) + "\n")


def next_request(folder: Path) -> RestartRequest | None:
    """Remove and return the oldest restart request, if there is one."""
    for path in sorted((folder / "run").glob("restart-*.request")):
        with suppress(OSError, ValueError, LookupError, TypeError):
            return RestartRequest(path)
    return None


def forget_requests(folder: Path) -> None:
    """Delete the restart requests and progress files that are left from an earlier supervisor."""
    for path in (folder / "run").glob("restart-*"):
        path.unlink(missing_ok=True)


def ask_for_restart(folder: Path, pid: int, environment: Mapping[str, str]) -> Generator[tuple[str, int | None]]:
    """Write a restart request, and yield the supervisor's progress lines; the last one has an exit code.

    Raises:
        RelayError: the supervisor has ended meanwhile.
        RetryableError: the disk is full, and its reserve is used up.
    """
    request = folder / "run" / f"restart-{time.time_ns()}.request"
    progress = request.with_suffix(".progress")
    release_reserve_if_full(folder)
    if lack := low_space_message(folder, SpaceNeed.LOG_START):
        raise RetryableError(f"nothing was changed, because the disk is full: {lack}; {FREE_BY_HAND}")
    try:
        progress.touch()
        write_private(request, json.dumps({"environment": environment}))
        with progress.open() as lines:
            text = ""
            while True:
                text += lines.readline()
                if text.endswith("\n"):
                    line = json.loads(text)
                    text = ""
                    yield line["text"], line["exit_code"]
                elif (read_state(folder) or {}).get("pid") == pid:
                    time.sleep(0.1)
                else:
                    raise RelayError("relay up has ended during the restart")
    except OSError as error:
        raise RelayError(
            f"expected to write {request}, but: {error.strerror}; run this as the platform's user"
        ) from error
    finally:
        for path in (request, progress):
            with suppress(OSError):
                path.unlink()
