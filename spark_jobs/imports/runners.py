"""Runs the chunks of an import in this process, or as a Spark job."""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from typing import TYPE_CHECKING

from relay.errors import RelayError, RetryableError
from relay.files.staging import Chunk
from relay.observability.progress import progress_bar
from spark_jobs.imports.step import ChunkResult, ImportParameters, import_step

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

__all__ = ["ChunkRunner", "run_in_process", "run_on_executors", "spark_output_hidden"]

ChunkRunner = Callable[[ImportParameters, Sequence[Chunk]], list[ChunkResult]]


def run_in_process(parameters: ImportParameters, chunks: Sequence[Chunk]) -> list[ChunkResult]:
    """Run the chunks one after another, up to the first that fails."""
    results: list[ChunkResult] = []
    with progress_bar("writing" if parameters.view else "checking") as show:
        for chunk in chunks:
            show(len(results) / len(chunks))
            results.append(import_step(parameters, chunk))
            if results[-1].error:
                break
    return results


def run_on_executors(session: SparkSession, parameters: ImportParameters, chunks: Sequence[Chunk]) -> list[ChunkResult]:
    """Run one task for each chunk."""
    from py4j.protocol import Py4JError

    context = session.sparkContext
    done = context.accumulator(0)

    def task(chunk: Chunk) -> ChunkResult:
        done.add(1)
        return import_step(parameters, chunk)

    thread = ThreadPoolExecutor(1)
    job = thread.submit(context.parallelize(chunks, len(chunks)).map(task).collect)
    # After Ctrl-C, stopping the session cancels the job.
    thread.shutdown(wait=False)
    with progress_bar("writing on executors") as show:
        while wait([job], timeout=0.5).not_done:
            show(done.value / len(chunks))
    try:
        return list(job.result())
    except Py4JError as error:
        raise RetryableError(
            f"the Spark job failed and nothing was imported; try --no-spark: {error!s:.2000}"
        ) from error


@contextmanager
def spark_output_hidden() -> Iterator[None]:
    """Keep the warnings of a JVM that starts inside the block off the terminal, for as long as it lives.

    The JVM inherits the standard streams, and warns before any logging setting applies.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    with tempfile.TemporaryFile() as log:
        saved = {stream: os.dup(stream) for stream in (1, 2)}
        try:
            for stream in saved:
                os.dup2(log.fileno(), stream)
            yield
        except RelayError:
            raise
        except Exception as error:
            log.seek(0)
            output = log.read()[-2_000:].decode(errors="replace")
            raise RetryableError(f"Spark did not start; try --no-spark: {error!s:.500}\n{output}") from error
        finally:
            for stream, copy in saved.items():
                os.dup2(copy, stream)
                os.close(copy)
