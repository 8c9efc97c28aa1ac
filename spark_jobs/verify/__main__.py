"""The process of :class:`~spark_jobs.verify.daily.DailyVerification`. It reads its task as JSON from standard input."""

from __future__ import annotations

import json
import os
import shutil
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import asdict
from pathlib import Path

_NICE = 10
"""Gives a tenth of the usual CPU share. With less, the run might never finish on a machine that is always busy."""


def main() -> int:
    """Return the exit code. The reason for a failure goes to the standard output."""
    # Lower the priority before the imports, which take seconds and start threads.
    os.nice(_NICE)
    import structlog

    from relay.errors import RelayError
    from relay.model.ranges import Range
    from relay.observability import configure_logging, end_group, watch_parent
    from relay.observability.verdict_note import VerdictNote, write_note
    from relay.tables import TableSettings
    from spark_jobs.verify.daily_files import open_archives
    from spark_jobs.verify.finished_days import verify_finished_days
    from spark_jobs.verify.row_witnesses import RowWitnesses

    order = json.load(sys.stdin)
    configure_logging(process="verify", level="INFO")
    watch_parent(order["parent_pid"], end_group)
    log = structlog.get_logger(__name__)

    def publish_note(note: VerdictNote) -> None:
        if note.summary:
            log.info("days_verified", **asdict(note))
        if "://" not in order["checkpoints"]:
            write_note(Path(order["checkpoints"]), note)

    tables = TableSettings(*order["tables"])
    try:
        with ExitStack() as opened:
            kills_path = None
            if "://" not in order["checkpoints"]:
                _reset_temp_folder(Path(order["checkpoints"], "verify-scratch"))
                kills_path = Path(order["checkpoints"], "verify-kills.json")
            rows = None
            if (archives := open_archives(None)) is not None:
                opened.callback(archives.close)
                rows = RowWitnesses(tables, archives, archives.raw_folder)
            verify_finished_days(tables, Range(*order["recent"]), tell=publish_note, rows=rows, kills_path=kills_path)
    except (RelayError, OSError) as error:
        log.warning("days_not_verified", error=str(error)[:500])
        sys.stdout.write(str(error)[:500])
        return 1
    except Exception as error:
        sys.stdout.write(repr(error)[:500])
        raise
    return 0


def _reset_temp_folder(folder: Path) -> None:
    """Empty a folder, and use it for temporary files.

    The system's temporary folder may lie in memory, and would keep the files of a killed run.
    """
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True, exist_ok=True)
    tempfile.tempdir = str(folder)


if __name__ == "__main__":
    sys.exit(main())
