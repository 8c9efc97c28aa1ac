"""Compares what the tests of two commits notice: branch coverage, and the same seeded mutations in both.

Each commit is cloned and set up in a work folder, and each of its test files runs once under coverage.py. A mutation
is then tried with the files that reach its line, the quickest first. It takes hours; coverage is kept for a rerun.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import coverage
from cosmic_ray import plugins
from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code

SOURCES = ("relay", "ingestors", "spark_jobs", "clients/python/relay_client")
MUTATED = ("/engine/", "relay/tables/", "clients/python/relay_client/")
_EXIT_NO_TESTS = 5
_SLOWDOWN_MAX = 5
"""A mutation that makes a test file take so many times as long, and a minute more, counts as noticed."""


@dataclass(frozen=True)
class Mutation:
    path: str
    line: int
    operator: str
    occurrence: int

    def applied(self, source: str) -> str:
        return mutate_code(source, plugins.get_operator(self.operator)(), self.occurrence)


class Checkout:
    """A clone of one commit, with its own environment."""

    def __init__(self, commit: str, work: Path) -> None:
        self.name = subprocess.check_output(["git", "rev-parse", "--short", commit], text=True).strip()
        self.root = work / self.name
        self._results = work / f"{self.name}-results"
        self._results.mkdir(parents=True, exist_ok=True)
        if not self.root.exists():
            subprocess.run(["git", "clone", "-q", "--no-checkout", ".", self.root], check=True)
        # By force: an interrupted run may have left a mutation.
        self._call("git", "checkout", "-q", "--force", "--detach", self.name)
        self._call("make", ".venv/.ready")
        self._call(".venv/bin/uv", "pip", "install", "-q", "--python=.venv", f"coverage=={coverage.__version__}")
        self._seconds: dict[str, float | None] = {}
        self._data = coverage.CoverageData(self._results / "all")

    def measure(self, folders: Sequence[str]) -> float:
        """Run the test files that have not run yet, and return the percentage of branches taken."""
        done = self._results / "seconds.json"
        self._seconds = json.loads(done.read_text()) if done.exists() else {}
        settings = self._results / "coverage.ini"
        sources = ",".join(str(self.root / source) for source in SOURCES)
        files = sorted(path for folder in folders for path in (self.root / folder).rglob("test_*.py"))
        for file in (path.relative_to(self.root).as_posix() for path in files):
            if file not in self._seconds:
                settings.write_text(
                    f"[run]\nbranch=true\nsigterm=true\npatch=subprocess,_exit\nsource_dirs={sources}\n"
                    f"context={file}\ndata_file={self._results}/all\n"
                )
                started_s = time.monotonic()
                has_passed = self._passes(["coverage", "run", f"--rcfile={settings}", "-m", "pytest", file], None)
                self._seconds[file] = time.monotonic() - started_s if has_passed else None
                done.write_text(json.dumps(self._seconds))
        for file in (file for file, seconds in self._seconds.items() if seconds is None):
            say(f"{self.name}: {file} fails without a mutation, so it judges none")
        measured = coverage.Coverage(config_file=settings)
        measured.load()
        measured.combine()
        measured.save()
        measured.json_report(outfile=str(self._results / "coverage.json"))
        self._data.read()
        totals = json.loads((self._results / "coverage.json").read_text())["totals"]
        return 100 * totals["covered_branches"] / totals["num_branches"]

    def noticed_by(self, mutation: Mutation) -> str | None:
        """Return the first test file that fails with a mutation."""
        path = self.root / mutation.path
        by_line = self._data.contexts_by_lineno(str(path))
        # A line within a statement may have no record of its own.
        line = max((line for line in by_line if line <= mutation.line), default=0)
        reaching = sorted((self._seconds[file], file) for file in by_line.get(line, ()) if self._seconds.get(file))
        with _mutated(path, mutation):
            for seconds, file in reaching:
                if not self._passes(["pytest", "-x", file], _SLOWDOWN_MAX * seconds + 60):
                    return file
        return None

    def _passes(self, module: Sequence[str], seconds_max: float | None) -> bool:
        command = [".venv/bin/python", "-m", *module]
        with (self._results / "tests.log").open("ab") as log:
            process = subprocess.Popen(command, cwd=self.root, stdout=log, stderr=log, start_new_session=True)
        try:
            return process.wait(seconds_max) in (0, _EXIT_NO_TESTS)
        except subprocess.TimeoutExpired:
            return False
        finally:
            if process.poll() is None:
                # Ctrl-C first, so that the fixtures end their servers.
                process.send_signal(signal.SIGINT)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(90)
                process.kill()
                process.wait()

    def _call(self, *command: str) -> None:
        subprocess.run(command, cwd=self.root, check=True)


@contextlib.contextmanager
def _mutated(path: Path, mutation: Mutation) -> Iterator[None]:
    def write(text: str) -> None:
        path.write_text(text)
        # Bytecode is taken as current when the source has the same size and was written in the same second.
        for cached in path.parent.glob(f"__pycache__/{path.stem}.*.pyc"):
            cached.unlink()

    original = path.read_text()
    write(mutation.applied(original))
    try:
        yield
    finally:
        write(original)


def mutations_of(root: Path, path: str) -> list[Mutation]:
    """Return a file's mutations, except those of `|`, which is mostly in annotations that are never evaluated."""
    nodes = list(ast_nodes(get_ast((root / path).read_text())))
    found = []
    for name in sorted(plugins.operator_names()):
        kind = plugins.get_operator(name)
        if kind.arguments() or "_BitOr_" in name:
            continue
        operator = kind()
        starts = [start for node in nodes for start, _ in operator.mutation_positions(node)]
        found += [Mutation(path, line, name, index) for index, (line, _) in enumerate(starts)]
    return found


def _compiles(source: str) -> bool:
    """The `*` of a signature is mutated as if it multiplied. Any import would notice that."""
    try:
        compile(source, "mutated", "exec")
    except SyntaxError:
        return False
    return True


def choose_mutations(before: Path, after: Path, *, count: int, seed: int) -> list[Mutation]:
    """Choose one mutation in each of some files that are equal in both commits."""
    listed = subprocess.check_output(["git", "ls-files", *SOURCES], cwd=after, text=True).splitlines()
    wanted = [path for path in listed if path.endswith(".py") and any(part in path for part in MUTATED)]
    equal = [p for p in wanted if (before / p).exists() and (before / p).read_bytes() == (after / p).read_bytes()]
    chance = random.Random(seed)
    chance.shuffle(equal)
    chosen: list[Mutation] = []
    for path in equal:
        if len(chosen) < count and (candidates := mutations_of(after, path)):
            # By line first: one arithmetic operator has eleven mutations.
            line = chance.choice(sorted({one.line for one in candidates}))
            mutation = chance.choice([one for one in candidates if one.line == line])
            if _compiles(mutation.applied((after / path).read_text())):
                chosen.append(mutation)
    return chosen


def say(line: str) -> None:
    print(line, flush=True)  # noqa: T201


def main() -> int:
    """Return 1 if the later commit's tests miss a mutation."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("before")
    parser.add_argument("after", nargs="?", default="HEAD")
    parser.add_argument("--mutations", type=int, default=30)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tests", nargs="+", default=["tests"], metavar="FOLDER")
    parser.add_argument("--work", type=Path, default=Path("build/strength"))
    options = parser.parse_args()
    os.environ.setdefault("MARKET_RELAY_RECORDED_DATA", str(Path("../shared/data").resolve()))
    before, after = (Checkout(commit, options.work.resolve()) for commit in (options.before, options.after))
    for checkout in (before, after):
        say(f"{checkout.name}: {checkout.measure(options.tests):.2f} % of the branches")
    mutations = choose_mutations(before.root, after.root, count=options.mutations, seed=options.seed)
    survivors = 0
    for mutation in mutations:
        earlier, later = (checkout.noticed_by(mutation) or "SURVIVES" for checkout in (before, after))
        survivors += later == "SURVIVES"
        say(f"{mutation.path}:{mutation.line} {mutation.operator}: {before.name} {earlier}, {after.name} {later}")
    say(f"{survivors} of {len(mutations)} mutations survive in {after.name}")
    return int(survivors > 0)


if __name__ == "__main__":
    sys.exit(main())
