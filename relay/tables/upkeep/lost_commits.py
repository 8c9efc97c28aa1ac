"""Withdraws the evidence of commits that a table has lost, so that their time is missing (decision 0077)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from pyiceberg.expressions import AlwaysTrue

from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.tables.iceberg.claims import EVIDENCE_TABLES, Claims, claims_after
from relay.tables.iceberg.commit_order import follows_key
from relay.tables.rows.deleted import KIND_OF_TABLE
from relay.tables.rows.evidence_cuts import cut_coverage, cut_spans
from relay.tables.schema import COVERAGE_TABLE, OHLC_TABLE, SPANS_TABLE, TICKS_TABLE
from relay.tables.settings import TableSettings
from relay.tables.upkeep.rewrites import Removal, TableRewriter
from relay.tables.verify.stored import withdraw_verdicts

__all__ = ["LostCommits"]


class LostCommits(TableRewriter):
    """Removes claims from spans, coverage and verdicts. It may run concurrently with the jobs."""

    def __init__(self, settings: TableSettings) -> None:
        # The caller decides which table goes back, so none may be rolled back here.
        super().__init__(settings, is_dry_run=True)

    def withdraw(self, name: str, after_ms: int) -> Claims:
        """Withdraw and return what has been claimed about the rows of table ``name`` since a moment."""
        claims = claims_after(self._catalog, name, after_ms)
        if claims:
            self._cut(name, claims)
        for evidence in EVIDENCE_TABLES:
            self.forget_followed(evidence, [name])
        return claims

    def forget_followed(self, name: str, others: Iterable[str]) -> None:
        """Record that table ``name`` no longer relies on the commits that other tables have lost."""
        keys = {follows_key(other) for other in others}
        self._commit(name, unset=keys, is_due=lambda table: bool(keys & table.properties.keys()))

    def _cut(self, name: str, claims: Claims) -> None:
        kind = KIND_OF_TABLE[name]

        def of_series(ticker: str, own_kind: str) -> Sequence[Range]:
            return claims.get((ticker, 0), ()) if own_kind == kind else ()

        def of_span(row: Mapping[str, Any]) -> Sequence[Range]:
            return of_series(row["ticker"], row["kind"])

        def of_coverage(row: Mapping[str, Any]) -> Sequence[Range]:
            return claims.get((row["ticker"], row["period_seconds"]), ())

        removals = {}
        if name != OHLC_TABLE:
            withdraw_verdicts(self._catalog, Range(0, TIME_NS_MAX), of_series)
            removals[SPANS_TABLE] = Removal(AlwaysTrue(), partial(cut_spans, of_span))
        if name in (OHLC_TABLE, TICKS_TABLE):
            removals[COVERAGE_TABLE] = Removal(AlwaysTrue(), partial(cut_coverage, of_coverage))
        self._remove(removals)
