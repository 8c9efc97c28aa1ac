"""Saves what a platform has stored: ``python reading.py DATA OUTPUT MARKETS [START_NS END_NS]``.

It runs in the environment of either release, so it imports nothing of the tests. The rows come straight from the
tables, where a doubled row cannot be hidden. With a span, it also saves what the running platform calls missing.
"""

import json
import sys
from pathlib import Path

import pyarrow.parquet as pq
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.expressions import In

from relay.model.ranges import Range
from relay_client import Client, Completeness

TABLES = {
    "tick": "ticks",
    "quote": "quotes",
    "late_quote": "late_quotes",
    "book": "books",
    "ohlc": "ohlc",
    "derivative": "derivative_tickers",
    "liquidation": "liquidations",
    "funding": "funding",
    "openinterest": "open_interest",
    "mark": "mark_candles",
    "index": "index_candles",
}
SAMPLED_LEVELS = 25


def _unclaimed(report: Completeness, end_ns: int) -> list[Range]:
    """A report's span ends before the rows that an exchange has yet to publish."""
    ranges = list(report.missing_ranges)
    if report.span.end_ns < end_ns:
        ranges.append(Range(report.span.end_ns, end_ns))
    return ranges


def _save_claims(output: Path, markets: dict[str, list[str]], start_ns: int, end_ns: int) -> None:
    asked = {"start": start_ns, "end": end_ns, "unit": "ns", "timeout": 300}
    missing = {}
    with Client() as client:
        for number, (ticker, kinds) in enumerate(markets.items()):
            ranges = {kind: _unclaimed(client.completeness(ticker, kind=kind, **asked), end_ns) for kind in kinds}
            bars = client.history(ticker, period="1m", fetch=False, **asked)
            ranges["ohlc"] = (*bars.missing, *bars.provisional)
            if "book" in kinds:
                samples = client.book_samples(ticker, every="1s", depth=SAMPLED_LEVELS, **asked)
                pq.write_table(samples.to_arrow(), output / f"samples-{number}.parquet")
                ranges["sample"] = samples.missing
            missing[ticker] = {kind: [[one.start_ns, one.end_ns] for one in own] for kind, own in ranges.items()}
    (output / "claims.json").write_text(json.dumps({"span": [start_ns, end_ns], "missing": missing}))


def _save_rows(data: Path, output: Path, tickers: list[str]) -> None:
    catalog = SqlCatalog("lake", uri=f"sqlite:///{data}/lake/catalog.db")
    for kind, name in TABLES.items():
        if catalog.table_exists(f"market.{name}"):
            rows = catalog.load_table(f"market.{name}").scan(row_filter=In("ticker", tickers)).to_arrow()
            pq.write_table(rows, output / f"{kind}.parquet")


def main(data: str, output: str, markets: str, *span: str) -> None:
    Path(output).mkdir(exist_ok=True)
    if span:
        # Fetches go on. If the rows were read first, time could become complete by rows that were not saved.
        _save_claims(Path(output), json.loads(markets), *map(int, span))
    _save_rows(Path(data), Path(output), list(json.loads(markets)))


if __name__ == "__main__":
    main(*sys.argv[1:])
