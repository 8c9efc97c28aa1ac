"""Finds a platform's settings, and gives a user's Spark session its connectors and its catalog."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pyspark
from pyspark.sql import SparkSession

from relay.config import load_settings
from relay.errors import SettingsError
from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from spark_jobs.runtime.catalog import is_in_s3, spark_catalog_properties
from spark_jobs.runtime.data_folder import platform_config_path
from spark_jobs.runtime.session import check_spark_version, start_java
from spark_jobs.runtime.settings import JobSettings

__all__ = ["PathLike", "add_catalog", "new_session", "platform_settings", "spark_options"]

PathLike = str | os.PathLike[str]
_ICEBERG_CLASS = "org.apache.iceberg.spark.SparkCatalog"
_SUBMIT_VARIABLES = ("PYSPARK_GATEWAY_PORT", "PYSPARK_SUBMIT_ARGS")


def platform_settings(data: PathLike | None, config: PathLike | None) -> JobSettings:
    """Return the jobs' settings, found as ``relay job`` finds them from ``--data`` and ``--config``."""
    if data is not None and config is not None:
        raise SettingsError("expected a data folder or a settings file, got both; leave one out")
    if config is not None:
        return load_settings(JobSettings, config_file=Path(config))
    folder = None if data is None else Path(data)
    try:
        found = platform_config_path(folder, is_batch=True)
    except SettingsError as error:
        # The error's own text names the options of the command line.
        given = "none" if folder is None else folder.resolve()
        raise SettingsError(
            f"expected the data folder in which `relay up` has run, got {given}; "
            "pass the folder that `relay up` prints first, or a settings file as config="
        ) from error
    return load_settings(JobSettings, config_file=found)


def spark_options(data: PathLike | None = None, *, config: PathLike | None = None) -> dict[str, str]:
    """Return the settings for ``SparkSession.builder.config(map=…)`` that Spark needs before it starts.

    They name the connectors, which are downloaded if they are missing, and the catalog with its passwords. This also
    sets ``JAVA_HOME`` to a suitable Java, and ``PYSPARK_PYTHON`` to this interpreter unless it is set.

    Args:
        data, config: as for :func:`~spark_jobs.lake.open_lake`.
    """
    return _start_options(platform_settings(data, config))


def new_session(settings: JobSettings) -> SparkSession:
    """Start a session on this machine's cores that listens on loopback only, or leave that to ``spark-submit``."""
    options = _start_options(settings) | {"spark.sql.session.timeZone": "UTC"}
    if not any(name in os.environ for name in _SUBMIT_VARIABLES):
        os.environ.setdefault("SPARK_LOCAL_IP", "127.0.0.1")
        options |= {
            "spark.app.name": "market-relay-lake",
            "spark.master": "local[*]",
            "spark.driver.host": "127.0.0.1",
            "spark.driver.bindAddress": "127.0.0.1",
            "spark.driver.memory": "2g",
            "spark.ui.enabled": "false",
            # Otherwise Spark warns that it has shortened a plan's text, since the views have over 25 columns.
            "spark.sql.debug.maxToStringFields": "200",
            # With Spark's 200, each micro-batch of a stream with state takes many seconds on one machine.
            "spark.sql.shuffle.partitions": str(max(4, os.cpu_count() or 1)),
        }
        del options["spark.jars"]
    start_java(options)
    return SparkSession.builder.config(map=dict(options)).getOrCreate()


def add_catalog(session: SparkSession, settings: JobSettings) -> None:
    """Give a running session the platform's catalog.

    Raises:
        SettingsError: the session lacks Iceberg's runtime, or has other tables under the catalog's name.
    """
    check_spark_version(session.version)
    if not session._jvm.org.apache.spark.util.Utils.classIsLoadable(_ICEBERG_CLASS):
        raise SettingsError(
            "expected a Spark session with Iceberg's runtime, got one without; "
            "build it with SparkSession.builder.config(map=spark_options(DATA_FOLDER)) in a new process"
        )
    prefix = f"spark.sql.catalog.{settings.catalog_name}"
    wanted = {key: value for key, value in spark_catalog_properties(settings).items() if key.startswith(prefix)}
    # Spark keeps a catalog that it has used, so new settings would silently leave it on the old tables.
    if session.conf.get(f"{prefix}.warehouse", None) not in (None, settings.warehouse):
        raise SettingsError(
            f"expected a session without other tables in the catalog {settings.catalog_name}, got one with those of "
            f"{session.conf.get(f'{prefix}.warehouse')}; stop it, or pass a session that was built without a catalog"
        )
    for key, value in wanted.items():
        session.conf.set(key, value)


def _start_options(settings: JobSettings) -> dict[str, str]:
    check_spark_version(pyspark.__version__)
    java = find_java()
    os.environ["JAVA_HOME"] = str(java.home)
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    if settings.jars_folder is not None:
        folders = [settings.jars_folder]
    else:
        groups = ("spark", "s3") if is_in_s3(settings) else ("spark",)
        folders = [ensure_jars(group, java, report=_report) for group in groups]
    jars = [str(jar) for folder in folders for jar in sorted(folder.glob("*.jar"))]
    return {
        # Java finds the catalog's JDBC driver only on the class path, and executors get only what spark.jars names.
        "spark.driver.extraClassPath": os.pathsep.join(jars),
        "spark.jars": ",".join(jars),
        "spark.redaction.regex": "(?i)secret|password|token|access[.-]?key|credential|jaas",
        **spark_catalog_properties(settings),
    }


def _report(text: str) -> None:
    sys.stderr.write(f"{text}\n")
