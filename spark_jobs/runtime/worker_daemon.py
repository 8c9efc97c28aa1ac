"""Spark's daemon of Python workers, with the sinks' libraries loaded before it forks.

Spark ends a worker after an idle minute. A new one would import for seconds, just when a burst needs it.
"""

from __future__ import annotations

import gc
import sys
from importlib import import_module

__all__: list[str] = []

_PRELOADED = (
    "pandas",
    "spark_jobs.runtime.executors",
    "spark_jobs.sink.step",
    "spark_jobs.fetch.bars.step",
    "spark_jobs.fetch.rows.step",
)


def _serve() -> None:
    # Spark puts archives of PySpark first, which have no bytecode and would be compiled at every start.
    sys.path.sort(key=lambda entry: entry.endswith((".zip", ".jar")))
    daemon = import_module("pyspark.daemon")
    for name in _PRELOADED:
        import_module(name)
    # Garbage collection in a forked worker would write to, and so copy, the pages that it shares with this process.
    gc.freeze()
    daemon.manager()


if __name__ == "__main__":
    _serve()
