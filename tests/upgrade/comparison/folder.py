"""Compares all series that a run has saved in its folder."""

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from relay.model.ranges import Range
from tests.upgrade.comparison import bars, books, contracts, derivatives, kept, quotes, trades
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Findings, Series
from tests.upgrade.comparison.floors import check_floor
from tests.upgrade.comparison.truth import Truth
from tests.upgrade.markets import MARKETS

_KEPT = "of the release"
_LIVE_KINDS = ("tick", "quote", "book", "derivative", "liquidation")


def compare_folder(folder: Path, say: Callable[[str], None]) -> Findings:
    minutes = json.loads((folder / "run.json").read_text())["minutes"]
    claims = json.loads((folder / "after" / "claims.json").read_text())
    span = Range(*claims["span"])
    stalls = Claim(span, (map(int, line.split()) for line in (folder / "stalls.txt").read_text().splitlines()))
    comparisons = {
        "tick": trades.compare_trades,
        "quote": partial(quotes.compare_quotes, stalls=stalls),
        "book": books.compare_updates,
        "sample": books.compare_samples,
        "ohlc": bars.compare_bars,
        "liquidation": trades.compare_liquidations,
        "derivative": partial(derivatives.compare_derivatives, stalls=stalls),
        **dict.fromkeys(contracts.VALUES, contracts.compare_fetched),
    }
    findings = Findings()
    for ticker, missing in claims["missing"].items():
        truth = Truth(ticker)
        shares = []
        for kind, ranges in missing.items():
            series = Series(ticker, kind, findings)
            claim = Claim(span, ranges)
            rows = _rows(folder / "after", ticker, kind)
            comparisons[kind](series, rows, truth, claim)
            check_floor(series, claim, len(rows), minutes)
            shares.append(f"{kind} {claim.share:.1%}")
        late = _table(folder / "after", ticker, "late_quote").to_pylist()
        quotes.compare_late_quotes(Series(ticker, "late_quote", findings), late, truth)
        _compare_kept(folder, Series(ticker, _KEPT, findings), span)
        say(f"{ticker} is complete: {', '.join(shares)}")
    return findings


def _compare_kept(folder: Path, series: Series, span: Range) -> None:
    ticker = series.ticker
    for kind in (*MARKETS[ticker], "late_quote"):
        before = _table(folder / "before", ticker, kind)
        if not len(before):
            # The quiet market may have had no trade yet.
            if kind in _LIVE_KINDS and len(MARKETS[ticker]) > 1:
                series.differ("too little", span.start_ns, f"no row of the kind {kind}")
            continue
        after = _table(folder / "after", ticker, kind)
        after = after.filter(pc.field("time_ns") <= pc.max(before["time_ns"]))
        kept.compare_kept(series, before.to_pylist(), after.to_pylist())
    before, after = (_table(folder / name, ticker, "ohlc").to_pylist() for name in ("before", "after"))
    kept.compare_kept_bars(series, before, after)


def _rows(folder: Path, ticker: str, kind: str) -> list[dict]:
    if kind == "sample":
        return pq.read_table(folder / f"samples-{list(MARKETS).index(ticker)}.parquet").to_pylist()
    table = _table(folder, ticker, kind)
    if kind == "book" and len(table):
        levels = pc.add(pc.list_value_length(table["bid_prices"]), pc.list_value_length(table["ask_prices"]))
        table = table.select(["number", "part", "time_ns", "kind"]).append_column("has_changes", pc.greater(levels, 0))
    elif kind == "tick" and len(table):
        table = table.drop_columns(["ticker", "time"])
    return table.to_pylist()


def _table(folder: Path, ticker: str, kind: str) -> pa.Table:
    """A table that was never created has no rows."""
    path = folder / f"{kind}.parquet"
    if not path.exists():
        return pa.table({"time_ns": pa.array([], pa.int64())})
    return pq.read_table(path, filters=[("ticker", "=", ticker)])
