"""``python -m tests.upgrade``: see the README beside this file."""

import argparse
import signal
import sys
import time
from pathlib import Path

from tests.upgrade.installs import CACHE, install_head, install_release
from tests.upgrade.journal import say
from tests.upgrade.report import report
from tests.upgrade.run import record

_RUNS = CACHE / "runs"


def main() -> int:
    options = _options()
    if options.compare_only:
        folder = options.folder or max(_RUNS.glob("*"), default=None)
        if folder is None:
            raise SystemExit(f"expected an earlier run in {_RUNS}, found none; pass --folder")
        return int(not report(folder))
    say("installing the last release and the last commit")
    release = install_release()
    head = install_head()
    folder = (options.folder or _RUNS / time.strftime("%Y%m%dT%H%M%S", time.gmtime())).resolve()
    folder.mkdir(parents=True)
    say(f"upgrading {release.parent.name} to {head.parent.name} in {folder}")
    # The started processes are then ended as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    record(folder, release, head, minutes=options.minutes, seed=options.seed, only=options.only)
    return int(not report(folder))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.upgrade")
    parser.add_argument("--minutes", type=int, default=60, help="how long it records")
    parser.add_argument("--seed", type=int, default=1, help="decides the order and the lengths of the faults")
    parser.add_argument("--only", default="", help="a regular expression; after the upgrade, run only these steps")
    parser.add_argument("--folder", type=Path, help="a new folder for the run, or the one to compare again")
    parser.add_argument("--compare-only", action="store_true", help="repeat the comparison, by default of the last run")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
