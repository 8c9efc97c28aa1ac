"""Tables with days of generated rows, for comparisons whose faults need more than an hour."""

from collections import defaultdict
from contextlib import closing

import numpy as np
import pyarrow as pa
import pyarrow.csv

from relay.model.kinds.registry import KINDS
from relay.model.kinds.storage import STORED_TIME, stored_numbers
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.model.tickers import parse_ticker
from relay.tables.assets.writer import AssetWriter
from relay.tables.schema import RECORDED_COLUMNS, conform_to_schema
from relay.tables.store.bulk import BulkWriter
from spark_jobs.imports.job import ImportRequest, run_import

T0 = 20_332 * DAY_NS
"""2025-09-01."""


def perpetual(base, exchange):
    return f"{base}/USDT:USDT.{exchange}"


def steps(start_ns, end_ns, step_ns=30 * SECOND_NS):
    """Times from ``T0 + start_ns`` up to and including ``T0 + end_ns``."""
    return np.arange(T0 + start_ns, T0 + end_ns + 1, step_ns)


def span(start_ns, end_ns):
    return {"start": int(T0 + start_ns), "end": int(T0 + end_ns), "unit": "ns"}


def rows(kind, ticker, times, numbers=None, *, delay_ns=30 * 10**6, **values):
    """Return rows as a feed stores them. Consecutive numbers prove that none is missing."""
    storage = KINDS[kind].storage
    count = len(times)
    columns = {storage.number: np.arange(count) + 1 if numbers is None else numbers, "time_ns": times}
    columns |= {"time": pa.array(times // 1_000, STORED_TIME), "received_ns": times + delay_ns}
    fixed = {"ticker": ticker, "log_partition": 0, "log_offset": 0, "backfill": False, "taker_buy": True}
    columns |= {name: pa.repeat(value, count) for name, value in fixed.items()}
    for name, value in values.items():
        columns[name] = np.array(np.broadcast_to(value, count))
        if pa.types.is_decimal(storage.columns.field(name).type):
            units = np.round(columns[name] * 1e8).astype(np.int64)
            columns[name] = stored_numbers(units, np.full(count, 8), None)
    return kind, conform_to_schema(pa.table(columns), storage.columns)


def tickers(ticker, times, price, interest=1_000, rate=0.0001, numbers=None):
    """Return derivative tickers."""
    funding = {"funding_interval_seconds": 28_800, "funding_time_ns": (times // (8 * HOUR_NS) + 1) * 8 * HOUR_NS}
    prices = {"mark_price": price, "index_price": price}
    return rows("derivative", ticker, times, numbers, open_interest=interest, funding_rate=rate, **prices, **funding)


def quotes(ticker, times, price, numbers=None, **more):
    prices = {"bid_price": price * 0.9999, "ask_price": price * 1.0001}
    return rows("quote", ticker, times, numbers, bid_amount=1, ask_amount=1, **prices, **more)


def trades(ticker, times, price, amount=1, numbers=None):
    return rows("tick", ticker, times, numbers, price=price, amount=amount, quote_amount=price * amount)


class AssetTables:
    def __init__(self, settings, folder):
        self.settings = settings
        self._folder = folder
        self._writer = BulkWriter(settings)

    def store(self, *parts):
        by_kind = defaultdict(list)
        for kind, table in parts:
            by_kind[kind].append(table)
        for kind, tables in by_kind.items():
            view = self._writer.view(KINDS[kind].storage.table, "A/B.C")
            self._writer.commit(view, list(view.write(pa.concat_tables(tables).combine_chunks())))

    def load(self, ticker, name, columns, **flags):
        """Import a CSV file with these columns. The first has a value for each row."""
        count = len(next(iter(columns.values())))
        table = pa.table({key: np.array(np.broadcast_to(value, count)) for key, value in columns.items()})
        pyarrow.csv.write_csv(table, self._folder / name, pyarrow.csv.WriteOptions(quoting_style="none"))
        run_import(ImportRequest([self._folder / name], parse_ticker(ticker), **flags), self.settings)

    def load_funding(self, ticker, times, rate, *, hours=8):
        columns = {"time": times // 10**6, "funding_rate": rate} | ({"funding_interval_hours": hours} if hours else {})
        self.load(ticker, f"funding-{times[0]}.csv", columns, complete=not hours)

    def load_bars(self, ticker, times, price, volume=10):
        prices = dict.fromkeys(("open", "high", "low", "close"), price)
        self.load(ticker, f"bars-{times[0]}.csv", {"time": times // 10**6, **prices, "volume": volume})

    def note_recordings(self, *changes):
        """Each change is a ticker, a kind, the time after ``T0``, and whether it is recorded from then on."""
        listed = [(ticker, kind, T0 + since_ns, flag) for ticker, kind, since_ns, flag in changes]
        with closing(AssetWriter(self.settings)) as writer:
            writer.add_recording_changes(pa.table(list(map(list, zip(*listed, strict=True))), RECORDED_COLUMNS))
