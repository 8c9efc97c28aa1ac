"""One Spark session for the whole test run, on tables of the run's own."""

from __future__ import annotations

from functools import cache
from pathlib import Path

from pyspark.sql import SparkSession

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from relay.supervisor.planning.class_archive import class_archive
from relay.tables import TableSettings
from spark_jobs.runtime.catalog import spark_catalog_properties
from spark_jobs.runtime.session import open_session
from spark_jobs.runtime.settings import JobSettings

__all__ = ["job_settings", "session_on", "start_session"]


@cache
def _jars_and_archive() -> tuple[Path, Path]:
    """Finding Java starts a JVM."""
    java = find_java()
    jars = ensure_jars("spark", java, report=print)
    return jars, class_archive(jars, java)


def job_settings(folder: Path, **fields: object) -> JobSettings:
    """Settings of a job whose tables and checkpoints lie in a folder."""
    jars, archive = _jars_and_archive()
    return JobSettings(
        **{
            "catalog_uri": f"sqlite:///{folder}/catalog.db",
            "warehouse": f"file://{folder}/warehouse",
            "checkpoint_folder": str(folder / "checkpoints"),
            "master": "local[2]",
            "jars_folder": jars,
            # Of an earlier `relay up`, where there was one: quicker starts.
            "class_archive": archive,
            "status_port": 0,
            **fields,
        }
    )


def start_session(folder: Path) -> tuple[SparkSession, JobSettings]:
    """Open the session."""
    settings = job_settings(folder)
    return open_session(settings, name="tests"), settings


def session_on(spark: tuple[SparkSession, JobSettings], tables: TableSettings) -> SparkSession:
    """Return a session of the shared Spark whose catalog is that of other tables."""
    session = spark[0].newSession()
    settings = JobSettings(catalog_uri=tables.catalog_uri, warehouse=tables.warehouse, catalog_name=tables.catalog_name)
    for key, value in spark_catalog_properties(settings).items():
        if key.startswith("spark.sql.catalog"):
            session.conf.set(key, value)
    return session
