"""Follows the guides with the installed Python and command, in the folder that is being recorded."""

import shlex
import subprocess
from functools import partial
from pathlib import Path

from tests.support.manual import _commands, blocks_of, shows
from tests.upgrade.stage import Stage, retried, succeeded

PAGES = (
    "docs/operations.md",
    "docs/tutorial.md",
    "README.md",
    "clients/python/README.md",
    "docs/history.md",
    "docs/books.md",
    "docs/files.md",
    "docs/export.md",
    "docs/live.md",
    "docs/contracts.md",
    "docs/triggers.md",
    "docs/events.md",
    "docs/research.md",
    "docs/recordings.md",
    "docs/fetches.md",
    "docs/verify.md",
    "docs/tables.md",
    "docs/engines.md",
    "docs/spark.md",
    "docs/backtests.md",
)
"""In this order, because a page may count on what an earlier one has fetched, or has not."""

LAST_PAGE = "docs/across.md"
"""It back-fills a month of sixty markets, behind which the fetches of other steps would wait."""

_OF_OTHER_DATA = ("docs/verify.md", LAST_PAGE, "docs/spark.md")
"""They show the output of other recordings, so only their exit codes count."""
_ONE_PROGRAM = ("docs/tables.md", "docs/engines.md", "docs/spark.md")
"""Their blocks use the names of earlier ones."""
_NEEDS_MORE = ("nautilus_trader", "hftbacktest import", "chdb", "s3.endpoint", "SparkSession.builder")
"""Blocks with these words need another package, an object store or a second Spark session."""
_HEALTH = ("relay status", "relay record list")
"""They rightly fail until the feeds have recovered from the last fault."""
_RECOVERY_SECONDS = 240


def follow(stage: Stage, page: str) -> None:
    """Run all steps of a page, and then raise the failures among them."""
    folder = stage.folder / "guides" / page.replace("/", "-")
    folder.mkdir(parents=True)
    (folder / ".data").symlink_to(stage.data)
    failures = []
    for step in _steps(stage, page, folder):
        try:
            step()
        except (AssertionError, subprocess.TimeoutExpired) as error:
            failures.append(str(error))
    assert not failures, "\n".join(failures)


def _steps(stage: Stage, page: str, folder: Path):
    blocks = blocks_of(page)
    is_compared = page not in _OF_OTHER_DATA
    program = []
    for (language, code), (next_language, next_code) in zip(blocks, [*blocks[1:], ("", "")], strict=True):
        if language == "csv":
            (folder / "bars.csv").write_text(code)
        elif language == "text":
            continue
        elif language != "python":
            for line, shown in _commands(code):
                step = partial(_run_command, stage, folder, line, shown if is_compared else "")
                yield partial(retried, step, _RECOVERY_SECONDS) if line.startswith(_HEALTH) else step
        elif any(word in code for word in _NEEDS_MORE):
            continue
        elif page in _ONE_PROGRAM:
            program.append(code)
        else:
            shown = next_code if is_compared and next_language == "text" else ""
            step = partial(_run_program, stage, folder, code, shown)
            # That guide tells its reader to wait until the new recordings have rows.
            yield partial(retried, step, _RECOVERY_SECONDS) if page == LAST_PAGE else step
    if program:
        yield partial(_run_program, stage, folder, "\n".join(program), "")


def _run_command(stage: Stage, folder: Path, line: str, shown: str) -> None:
    printed = succeeded(stage.run(*shlex.split(line, comments=True), cwd=folder))
    assert shows(printed, shown), f"{line} printed\n{printed}and the page shows\n{shown}"


def _run_program(stage: Stage, folder: Path, code: str, shown: str) -> None:
    printed = succeeded(stage.run("python", "-c", code, cwd=folder))
    # What follows "…" depends on the time of day.
    assert shown.partition("…")[0] in printed, f"a program printed\n{printed}and the page shows\n{shown}"
