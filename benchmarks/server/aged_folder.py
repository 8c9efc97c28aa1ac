"""A data folder that has recorded a profile for some days. Part of ``aged``.

Tables name their files by absolute paths, so every folder is built and used at the same place. It is built in stages,
which are kept beside that place, and each use gets a copy of hard links.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from benchmarks.server.aged_days import write_new_day, write_old_days, write_old_verdicts
from benchmarks.server.aged_markets import DAY_NS, SLICE_NS, Profile
from benchmarks.server.aged_night import Cost, run_night
from benchmarks.server.aged_raw import write_raw
from relay.model.ranges import Range
from relay.observability import Counters
from relay.supervisor.sizing import Sizing
from relay.tables.catalog import ensure_tables, open_catalog
from relay.tables.folder_source import SOURCE_FILE
from relay.tables.settings import folder_table_settings
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.support.stored.coverage_rows import MINUTE_NS

__all__ = ["SMALL", "AgedFolder"]

SMALL = Sizing(2 << 30)


@dataclass(frozen=True)
class AgedFolder:
    """``today`` counts from 1970. The two days before it have the real rates, and no verdicts."""

    root: Path
    today: int
    profile: Profile
    days: int
    has_holes: bool = True

    @property
    def path(self) -> Path:
        return self.root / "data"

    @property
    def settings(self) -> JobSettings:
        lake = folder_table_settings(self.path / "lake")
        return JobSettings(
            catalog_uri=lake.catalog_uri,
            warehouse=lake.warehouse,
            checkpoint_folder=str(self.path / "checkpoints"),
            **SMALL.part_settings()["job"],
        )

    @property
    def old_days(self) -> range:
        return range(self.today - self.days, self.today - 2)

    @property
    def new_spans(self) -> list[Range]:
        lengths = enumerate(self.profile.minutes, self.today - 2)
        return [Range(day * DAY_NS, day * DAY_NS + minutes * MINUTE_NS) for day, minutes in lengths]

    def build(self, stages_max: int | None = None) -> None:
        """Build the stages that are not kept yet."""
        before = None
        for stage, write in self._stages()[:stages_max]:
            if not stage.exists():
                began_s = time.process_time()
                self._copy(before)
                write()
                self.path.rename(stage)
                sys.stderr.write(f"built {stage} in {time.process_time() - began_s:.0f} CPU seconds\n")
            before = stage

    def restore(self) -> None:
        """Put the folder at its place, as it was built."""
        self.build()
        self._copy(self._stages()[-1][0])

    def maintenance(self, later: timedelta = timedelta()) -> MaintenanceRunner:
        return MaintenanceRunner(self.settings, Counters(), now=lambda: datetime.now(UTC) + later)

    def night(self, day: int, counted: dict[str, int] | None = None) -> Cost:
        """Run the night after a day. See :func:`~benchmarks.server.aged_night.run_night`."""
        environment = {"RELAY_INGESTOR_RAW_PATH": str(self._raw_folder()), "RELAY_INGESTOR_PUBLIC_DATA": "[]"}
        return run_night(self.settings, day, SMALL.environment(()) | environment, counted)

    def _raw_folder(self) -> Path:
        """Raw messages of everything would take the night's whole hour, so only the busiest market has some."""
        folder = self.root / f"{self.profile.name}-raw"
        if not folder.exists():
            span = self.new_spans[-1]
            # The witness takes an hour at a time, and begins with the stored book before it.
            hour = Range(span.start_ns + 57 * MINUTE_NS, span.start_ns + 120 * MINUTE_NS)
            kept = hour if hour.end_ns <= span.end_ns else span
            draft = folder.with_suffix(".draft")
            shutil.rmtree(draft, ignore_errors=True)
            quoted = Range(kept.end_ns - 2 * SLICE_NS, kept.end_ns)
            write_raw(draft, self.profile, span, {"tick": kept, "book": kept, "quote": quoted})
            draft.rename(folder)
        return folder

    def _stages(self) -> list[tuple[Path, Callable[[], None]]]:
        shared = f"{self.profile.name}-{self.days}"
        own = f"{shared}-{'holes' if self.has_holes else 'whole'}"
        return [
            (self.root / f"{shared}-1-feeds", self._write_feeds),
            (self.root / f"{own}-2-books", self._write_books),
            (self.root / f"{own}-3-maintained", self._maintain),
            (self.root / f"{own}-4-verified", self._verify),
        ]

    def _copy(self, stage: Path | None) -> None:
        shutil.rmtree(self.path, ignore_errors=True)
        if stage is None:
            (self.path / "lake").mkdir(parents=True)
            return
        # Only the tables' files never change.
        shutil.copytree(stage, self.path, ignore=shutil.ignore_patterns("warehouse"))
        subprocess.run(["cp", "-al", stage / "lake" / "warehouse", self.path / "lake"], check=True)

    def _write_feeds(self) -> None:
        (self.path / SOURCE_FILE).write_text("live\n")
        with closing(open_catalog(self.settings.tables())) as catalog:
            ensure_tables(catalog)
            write_old_days(catalog, self.profile, ("ticks", "quotes", "ohlc"), self.old_days, has_holes=False)

    def _write_books(self) -> None:
        with closing(open_catalog(self.settings.tables())) as catalog:
            write_old_days(catalog, self.profile, ("books",), self.old_days, has_holes=self.has_holes)
            for span in self.new_spans:
                write_new_day(catalog, self.profile, span, has_holes=self.has_holes)

    def _maintain(self) -> None:
        """One run replaces files, the next expires their snapshots, and the third removes them."""
        for hours in range(0, 6, 2):
            with closing(self.maintenance(timedelta(hours=hours))) as runner:
                if not runner.run(MaintenanceWork(is_rewriting_old_days=True), stopping=threading.Event()):
                    raise RuntimeError("maintenance of the aged folder has failed")

    def _verify(self) -> None:
        write_old_verdicts(self.settings.tables(), self.profile, self.old_days)
        self._raw_folder()
