"""The Spark session: catalog, connectors, and a start as short as it can be."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import pyspark
from pyspark.sql import SparkSession

from relay.errors import RetryableError, SettingsError
from relay.observability.exit_codes import describe_exit_code
from relay.supervisor.java import find_java
from relay.supervisor.planning.class_archive import archive_options
from spark_jobs.runtime.catalog import spark_catalog_properties
from spark_jobs.runtime.settings import JobSettings

__all__ = ["check_spark_version", "explain_jvm_crashes", "open_session", "projection_codegen_mode", "start_java"]

_SPARK = "4.1"
_SECRET_NAMES = "(?i)secret|password|token|access[.-]?key|credential|jaas"  # noqa: S105 - a pattern
_JAVA_EXIT_S = 1
"""How long to wait for Java's exit code. A dying process closes its sockets before that is known."""
_PROJECTIONS = "spark.sql.codegen.factoryMode"
_COMPILERS = {
    # With C1 alone, Java keeps only 48 MiB of code. Spark needs more, so its methods would be compiled over and over.
    "c1": ("-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=160m"),
    # Raise Java's compile thresholds tenfold. With the defaults, compiling takes a third of a core for minutes.
    "c2": (
        "-XX:Tier4InvocationThreshold=50000",
        "-XX:Tier4MinInvocationThreshold=6000",
        "-XX:Tier4CompileThreshold=150000",
        "-XX:Tier4BackEdgeThreshold=400000",
    ),
}
_SMALL_HEAP_MEBIBYTES = 512
_SMALL_HEAP = (
    # A steady recording fits into this initial heap, so the process has its final size from the start.
    "-Xms120m",
    "-XX:+AlwaysPreTouch",
    "-Xmn24m",
    "-XX:MinHeapFreeRatio=15",
    "-XX:MaxHeapFreeRatio=35",
    "-XX:-ShrinkHeapInSteps",
    # Java before 17.0.9 does not know all of these options.
    "-XX:+IgnoreUnrecognizedVMOptions",
    "-XX:TrimNativeHeapInterval=30000",
)
"""JVM options for a small heap.

By default, Java fills a third of the heap with short-lived objects, and keeps the memory that a backlog has needed.
"""
_NOISY_LOGGERS = (
    "org.apache.spark.sql.execution.streaming.runtime.ProcessingTimeExecutor",
    "org.apache.spark.sql.execution.streaming.runtime.ResolveWriteToStream",
)
"""These warn of each micro-batch that outlasts a polling trigger, and of each query's start. The status has the lag."""
_LOCAL_EXECUTOR = {"spark.storage.blockManagerHeartbeatTimeoutMs": "3650d"}
"""Disables the executor's heartbeat timeout.

After a pause or a clock step of two minutes, Spark would otherwise remove its in-process executor, and later exit.
"""


def open_session(settings: JobSettings, *, name: str, archiving: bool = False, is_batch: bool = False) -> SparkSession:
    """Open a session with the lake's catalog and Kafka's connector.

    Args:
        archiving: write the classes that were loaded to ``settings.class_archive`` when the JVM ends.
        is_batch: the job may shuffle a whole table, and runs long enough for Java's optimizing compiler.

    Raises:
        SettingsError: no usable Java, or another Spark than the connectors are made for.
    """
    check_spark_version(pyspark.__version__)
    if not settings.master and "PYSPARK_GATEWAY_PORT" not in os.environ and "PYSPARK_SUBMIT_ARGS" not in os.environ:
        # Outside spark-submit the master is local, and Spark would listen on the host's network address.
        os.environ.setdefault("SPARK_LOCAL_IP", "127.0.0.1")
    java = find_java()
    os.environ["JAVA_HOME"] = str(java.home)
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    os.environ.setdefault("PYSPARK_DRIVER_PYTHON", sys.executable)
    if settings.master.startswith("local"):
        os.environ.setdefault("SPARK_LOCAL_IP", "127.0.0.1")
    builder = SparkSession.builder.appName(name)
    if settings.master:
        builder = builder.master(settings.master)
    properties = {
        "spark.redaction.regex": _SECRET_NAMES,
        "spark.ui.enabled": "false",
        # Even without a UI, the driver by default keeps the plans and metrics of a thousand jobs, stages and queries.
        **dict.fromkeys(("spark.ui.retainedJobs", "spark.ui.retainedStages", "spark.sql.ui.retainedExecutions"), "20"),
        "spark.sql.session.timeZone": "UTC",
        "spark.ui.showConsoleProgress": str(is_batch and sys.stderr.isatty()).lower(),
        # A batch job on a cluster keeps Spark's 200; on one machine that many tasks take minutes even without data.
        **({} if is_batch and not settings.master.startswith("local") else {"spark.sql.shuffle.partitions": "4"}),
        "spark.sql.execution.arrow.pyspark.enabled": "true",
        # Keep Arrow batches small: in every task, Java doubles and zeroes its buffers until they reach this size.
        "spark.sql.execution.arrow.maxBytesPerBatch": "2m",
        # Make glibc keep the memory of a worker's temporary columns. Otherwise it goes back to the kernel, which must
        # zero it again for the next columns.
        "spark.executorEnv.MALLOC_MMAP_THRESHOLD_": str(32 << 20),
        "spark.executorEnv.MALLOC_TRIM_THRESHOLD_": str(96 << 20),
        "spark.sql.streaming.metricsEnabled": "false",
        # How long a query without a trigger waits before it asks an idle log again; Spark's own is 10 ms.
        "spark.sql.streaming.pollingDelay": "50ms",
        "spark.sql.adaptive.coalescePartitions.enabled": "true",
        "spark.driver.memory": f"{settings.driver_memory_mebibytes}m",
        # The checkpoint is local and is never read after a restart, so a weaker and faster rename is enough.
        "spark.sql.streaming.checkpointFileManagerClass": (
            "org.apache.spark.sql.execution.streaming.checkpointing.FileSystemBasedCheckpointFileManager"
        ),
        "spark.hadoop.fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
        **(_LOCAL_EXECUTOR if settings.master.startswith("local") else {}),
        **_driver_properties(settings, compiler="c2" if is_batch else settings.driver_compiler, archiving=archiving),
        **spark_catalog_properties(settings),
        **settings.spark_properties,
    }
    start_java(properties | ({"spark.master": settings.master} if settings.master else {}))
    for key, value in properties.items():
        builder = builder.config(key, value)
    session: SparkSession = builder.getOrCreate()
    session.sparkContext.setLogLevel("WARN")
    _quiet_streaming_warnings(session)
    return session


def start_java(properties: Mapping[str, str]) -> None:
    """Start the JVM without the secrets, which the session gets afterwards. Does nothing if it runs already.

    PySpark would put every property on Java's command line, which all users of the machine can read.
    """
    public = [
        (key, value)
        for key, value in properties.items()
        if not (key.startswith("spark.sql.catalog.") or re.search(_SECRET_NAMES, key))
    ]
    pyspark.SparkContext._ensure_initialized(conf=pyspark.SparkConf().setAll(public))


def _quiet_streaming_warnings(session: SparkSession) -> None:
    log4j = session._jvm.org.apache.logging.log4j
    for name in _NOISY_LOGGERS:
        log4j.core.config.Configurator.setLevel(name, log4j.Level.ERROR)


@contextmanager
def explain_jvm_crashes() -> Iterator[None]:
    """Name the death of Java as the cause of an error in a block. PySpark reports only a refused connection.

    Raises:
        RetryableError: the block has failed, and Java has ended.
    """
    try:
        yield
    except Exception as error:
        if (code := _java_exit_code()) is None:
            raise
        raise RetryableError(f"Spark's Java process {describe_exit_code(code)}") from error


def _java_exit_code() -> int | None:
    """Return Java's exit code. None while Java runs, and under spark-submit, where Java is the parent process."""
    java: subprocess.Popen[bytes] | None = getattr(pyspark.SparkContext._gateway, "proc", None)
    try:
        return None if java is None else java.wait(_JAVA_EXIT_S)
    except subprocess.TimeoutExpired:
        return None


@contextmanager
def projection_codegen_mode(session: SparkSession, *, are_compiled: bool) -> Iterator[None]:
    """Make Spark compile or interpret its projections for the duration of a block.

    The Kafka source generates this code for every partition of every micro-batch, which pays only for large ones.

    Args:
        session: the session whose setting is changed; other sessions are not affected.
        are_compiled: True compiles them, as Spark does by default.
    """
    before = session.conf.get(_PROJECTIONS)
    session.conf.set(_PROJECTIONS, "FALLBACK" if are_compiled else "NO_CODEGEN")
    try:
        yield
    finally:
        session.conf.set(_PROJECTIONS, before or "FALLBACK")


def check_spark_version(version: str) -> None:
    """Refuse a Spark that the Iceberg runtime is not made for, before it fails somewhere inside the JVM.

    Args:
        version: of PySpark, such as ``4.1.3``.

    Raises:
        SettingsError: another Spark.
    """
    if version.split(".")[:2] != _SPARK.split("."):
        raise SettingsError(
            f"expected Spark {_SPARK}, for which the Iceberg runtime and the Kafka connector are made, got {version}; "
            f"install pyspark {_SPARK}.* and submit to a cluster of that version"
        )


def _driver_properties(settings: JobSettings, *, compiler: str, archiving: bool) -> dict[str, str]:
    """Return the driver's JVM properties. They have no effect under spark-submit, whose JVM is already running."""
    # Start with a large metaspace: Java's default is 21 MiB, and each increase costs a full garbage collection.
    options = ["-XX:+UseSerialGC", "-XX:MetaspaceSize=160m", *_COMPILERS[compiler]]
    # The counters for `jstat` wake the JVM twenty times a second.
    options.append("-XX:-UsePerfData")
    if settings.driver_memory_mebibytes <= _SMALL_HEAP_MEBIBYTES:
        options += _SMALL_HEAP
    if settings.class_archive is not None and (archiving or settings.class_archive.exists()):
        options += archive_options(settings.class_archive, is_writing=archiving)
    properties = {"spark.driver.extraJavaOptions": " ".join(options)}
    jars = [] if settings.jars_folder is None else sorted(map(str, settings.jars_folder.glob("*.jar")))
    if jars:
        properties["spark.driver.extraClassPath"] = ":".join(jars)
    if settings.master.startswith("local"):
        properties |= {"spark.driver.host": "127.0.0.1", "spark.driver.bindAddress": "127.0.0.1"}
        properties["spark.python.daemon.module"] = "spark_jobs.runtime.worker_daemon"
    elif jars:
        properties["spark.jars"] = ",".join(jars)
    return properties
