"""Counters and gauges as Prometheus text."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from relay.observability.counters import Counters, printable_counter_name

__all__ = ["metrics_text"]

_NOT_IN_A_METRIC = re.compile("[^a-zA-Z0-9_]")


def metrics_text(counters: Counters, gauges: Mapping[str, Callable[[], Mapping[str, int]]], disk: Path | None) -> bytes:
    """Return the counters, the gauges by ticker, and the size and free space of a path's file system."""
    registry = CollectorRegistry()
    registry.register(_CounterCollector(counters))
    registry.register(_TickerCollector(gauges))
    if disk is not None:
        registry.register(_DiskCollector(disk))
    return generate_latest(registry)


class _CounterCollector(Collector):
    def __init__(self, counters: Counters) -> None:
        self._counters = counters

    def collect(self) -> Iterable[Metric]:
        metrics: dict[str, tuple[str, int]] = {}
        for name, value in self._counters.snapshot().items():
            metric = f"market_{_NOT_IN_A_METRIC.sub('_', name)}"
            text, before = metrics.get(metric, (printable_counter_name(name), 0))
            # Sum counters that map to the same metric name, because a duplicate would make the whole output invalid.
            metrics[metric] = (text, before + value)
        for metric, (text, value) in metrics.items():
            yield GaugeMetricFamily(metric, text, value=value)


class _TickerCollector(Collector):
    def __init__(self, gauges: Mapping[str, Callable[[], Mapping[str, int]]]) -> None:
        self._gauges = gauges

    def collect(self) -> Iterable[Metric]:
        for name, read in self._gauges.items():
            family = GaugeMetricFamily(f"market_{_NOT_IN_A_METRIC.sub('_', name)}", name, labels=["ticker"])
            for ticker, value in read().items():
                family.add_metric([ticker], value)
            yield family


class _DiskCollector(Collector):
    def __init__(self, path: Path) -> None:
        self._path = path.absolute()

    def collect(self) -> Iterable[Metric]:
        # The folder may be created only when it is first needed.
        usage = shutil.disk_usage(next(path for path in (self._path, *self._path.parents) if path.exists()))
        yield GaugeMetricFamily("market_disk_free_bytes", "free space where the process writes", value=usage.free)
        yield GaugeMetricFamily("market_disk_total_bytes", "size of that file system", value=usage.total)
