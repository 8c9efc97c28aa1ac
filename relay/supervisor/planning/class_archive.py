"""The location of the JVM class data sharing archive that speeds up the start of Spark's driver."""

from __future__ import annotations

import hashlib
import importlib.util
import time
from contextlib import suppress
from pathlib import Path

from relay.supervisor.java import Java, cache_folder

__all__ = ["archive_options", "class_archive", "remove_old_archives"]

_ARCHIVES_KEPT = 4
"""How many class archives to keep. Each has about 160 MB, and a machine may have several installations."""
_DRAFT_AGE_S = 600
"""The age at which a temporary archive file is considered abandoned. Normally it is renamed within seconds."""


def class_archive(jars: Path, java: Java) -> Path:
    """Return the archive's path for this installation.

    Java silently ignores an archive once its own build, or the path, size or time of a jar has changed.
    """
    files = [*java.home.resolve().glob("lib/server/classes.jsa"), *jars.glob("*.jar")]
    spark = importlib.util.find_spec("pyspark")
    if spark is not None and spark.origin is not None:
        files += Path(spark.origin).resolve().parent.glob("jars/*.jar")
    digest = hashlib.sha256()
    for path in sorted(files):
        with suppress(OSError):
            state = path.stat()
            digest.update(b"%b %d %d" % (bytes(path), state.st_size, state.st_mtime))
    return cache_folder() / f"{jars.name}-java{java.version}-{digest.hexdigest()[:8]}.jsa"


def archive_options(archive: Path, *, is_writing: bool) -> list[str]:
    """Return the options by which Java writes an archive when it ends, or uses one."""
    flag = "ArchiveClassesAtExit" if is_writing else "SharedArchiveFile"
    # Map the archive at its fixed address. Relocating it rewrites every page, which then occupies private memory.
    in_place = ["-XX:+UnlockDiagnosticVMOptions", "-XX:ArchiveRelocationMode=0"]
    return [f"-XX:{flag}={archive}", *in_place, "-Xlog:cds=off", "-Xlog:cds+dynamic=off", "-Xshare:auto"]


def remove_old_archives() -> None:
    """Remove abandoned drafts and all but the newest archives.

    This is safe: a running JVM keeps its archive mapped, and a missing archive is written again.
    """
    with suppress(OSError):
        for path in cache_folder().glob("spark-*.*"):
            if path.suffix[1:].isdigit() and time.time() - path.stat().st_mtime > _DRAFT_AGE_S:
                path.unlink()
        archives = sorted(cache_folder().glob("spark-*.jsa"), key=lambda path: path.stat().st_mtime)
        for path in archives[:-_ARCHIVES_KEPT]:
            path.unlink()
