"""Runs the checks of the last minutes, and stores their findings (decision 0094)."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextlib import closing

import structlog

from relay.model.periods import MINUTE_NS
from relay.observability import Counters
from relay.tables import TableSettings
from relay.tables.reader import open_tables
from relay.tables.verify.marks import Finding
from relay.tables.verify.stored import VerdictWriter
from spark_jobs.verify.recent_quotes import RecentQuoteCheck
from spark_jobs.verify.recent_trades import RecentTradeCheck

__all__ = ["RecentChecks"]

_LOG = structlog.get_logger(__name__)
_EVERY_NS = MINUTE_NS


class RecentChecks:
    """One thread calls :meth:`poll` every few seconds.

    Attributes:
        warnings: why a check has failed or is late, for ``relay status``.
    """

    def __init__(self, settings: TableSettings, counters: Counters, *, now_ns: int) -> None:
        self._settings = settings
        self._counters = counters
        self._quotes = RecentQuoteCheck(now_ns=now_ns)
        self._checks: dict[str, RecentQuoteCheck | RecentTradeCheck] = {
            "quotes": self._quotes,
            "trades": RecentTradeCheck(),
        }
        self._polled_ns = now_ns
        self._writer: VerdictWriter | None = None
        self.warnings: list[str] = []

    def poll(self, now_ns: int, *, stopping: threading.Event) -> None:
        """Check what was stored since the last time, if that is due. A check that fails is repeated next time."""
        if abs(now_ns - self._polled_ns) < _EVERY_NS:
            return
        self._polled_ns = now_ns
        warnings = []
        for name, check in self._checks.items():
            try:
                writer = self._open_writer(stopping)
                with closing(open_tables(self._settings)) as tables:
                    findings = check.findings(tables, now_ns, stopping=stopping)
                writer.store_findings(findings)
            except Exception as error:  # noqa: BLE001 - a damaged file must not end the thread
                check.restart()
                reason = f"{type(error).__name__}: {error}"[:500]
                self._counters.add("maintenance.failures")
                _LOG.warning("maintenance_failed", step=name, error=reason)
                warnings.append(f'new {name} stay at the grade "received", because their check has failed: {reason}')
            else:
                self._report_losses(name, findings)
        self.warnings = [*warnings, self._quotes.warning] if self._quotes.warning else warnings

    def close(self) -> None:
        """Close the catalog's connections."""
        if self._writer is not None:
            self._writer.close()

    def _open_writer(self, stopping: threading.Event) -> VerdictWriter:
        if self._writer is None:
            self._writer = VerdictWriter(self._settings)
            self._writer.mark_earlier_verdicts(stopping.is_set)
        return self._writer

    def _report_losses(self, name: str, findings: Sequence[Finding]) -> None:
        if lost := {one.ticker: len(one.lost) for one in findings if one.lost}:
            self._counters.add(f"maintenance.{name}.lost", sum(lost.values()))
            _LOG.warning(f"{name}_lost", times=sum(lost.values()), markets=len(lost), example=min(lost))
