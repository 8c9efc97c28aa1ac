"""Sizes the processes' heaps and buffers for the machine's memory, and checks that there is enough. No I/O."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass
from typing import Any

__all__ = ["Sizing"]

_MIB = 2**20
_SMALL_BELOW_MEBIBYTES = 3_584
"""Below this much memory, reduced sizes apply. A 4 GB machine reports slightly more, and can use the defaults."""
_NEEDED_MEBIBYTES = {"embedded": 1_792, "kafka": 2_304}
"""The minimum memory by event log, derived from a recording's peak while it catches up with the embedded log.

See docs/sizing.md.
"""
_DRIVER_HEAP_MEBIBYTES = 480
"""The Spark driver's heap on a small machine. Spark needs 450 MiB beyond what the garbage collector reserves."""
_BATCH_RECORDS = 4_000
_BATCH_LIMITS = ("ticks_per_batch_max", "bars_records_per_batch_max", "triggers_records_per_batch_max")


@dataclass(frozen=True, slots=True)
class Sizing:
    """Heap, batch and buffer sizes for an amount of memory. Unless it is small, every process keeps its defaults."""

    memory_bytes: int

    @property
    def is_small(self) -> bool:
        """Whether memory is so scarce that the processes trade speed for a smaller footprint."""
        return self.memory_bytes < _SMALL_BELOW_MEBIBYTES * _MIB

    @property
    def uses_class_archive(self) -> bool:
        """Whether to use a JVM class archive.

        It speeds up Spark's start, but costs 50 MiB and a second JVM to write it.
        """
        return not self.is_small

    @property
    def kafka_heap(self) -> str:
        """Kafka's maximum heap size, in the format of Java's ``-Xmx``."""
        return "256m" if self.is_small else "512m"

    def environment(self, inherited: Container[str]) -> dict[str, str]:
        """Return variables that make allocators release freed memory at once, if memory is small and they are unset."""
        if not self.is_small:
            return {}
        tuning = {"MALLOC_ARENA_MAX": "2", "ARROW_DEFAULT_MEMORY_POOL": "system", "MALLOC_TRIM_THRESHOLD_": str(_MIB)}
        return {name: value for name, value in tuning.items() if name not in inherited}

    def part_settings(self) -> dict[str, dict[str, Any]]:
        """Return the settings that differ from the defaults, by TOML table."""
        if not self.is_small:
            return {}
        return {
            "job": {
                "driver_memory_mebibytes": _DRIVER_HEAP_MEBIBYTES,
                **dict.fromkeys(_BATCH_LIMITS, _BATCH_RECORDS),
                "records_per_batch_max": 300,
                "maintenance_target_file_mebibytes": 8,
                "maintenance_small_file_mebibytes": 2,
                # Process batches up to this size in the driver, which needs less memory than a Python worker and its
                # daemon.
                "driver_ticks_max": 150_000,
                # Run one task at a time, because each concurrent task needs its own Python worker.
                "master": "local[1]",
            },
            "reader": {"scans_max": 1, "page_rows": 50_000, "buffer_bytes_max": 32 * _MIB},
            "eventlog": {"pool_bytes": 32 * _MIB},
            "ingestor": {"socket_backlog_bytes_max": 128 * _MIB},
        }

    def lack(self, event_log: str) -> str:
        """Return a message with the required and the actual memory; empty if there is enough."""
        needed = {name: mebibytes * _MIB for name, mebibytes in _NEEDED_MEBIBYTES.items()}
        if self.memory_bytes >= needed[event_log]:
            return ""
        expected = f"expected {_format_gib(needed[event_log])} of memory"
        found = f"found {_format_gib(self.memory_bytes)}"
        if event_log != "kafka":
            return f"{expected}, {found}"
        other = f"the embedded log, which comes with the accelerator, needs {_format_gib(needed['embedded'])}"
        return f"{expected} with Kafka, {found}; {other}"

    def __str__(self) -> str:
        if not self.is_small:
            return f"{_format_gib(self.memory_bytes)}, enough for the default sizes"
        return (
            f"{_format_gib(self.memory_bytes)}, so unless you have set them: a Java heap of {_DRIVER_HEAP_MEBIBYTES} "
            f"MiB, one Spark task and one scan at a time, batches of {_BATCH_RECORDS:,} records, and small buffers"
        )


def _format_gib(size_bytes: int) -> str:
    return f"{size_bytes / 2**30:.2f} GiB"
