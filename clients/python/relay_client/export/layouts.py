"""The columns and file names that freqtrade expects, and the data kinds of each format."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.model.contracts import BASE_UNIT, AmountUnit
from relay.model.kinds.registry import KINDS, LATE_KINDS, kind_word
from relay.protocol.topics import MarketTopic
from relay.tables.rows.decimal_columns import as_floats

__all__ = ["check_file_name_collisions", "check_kind", "freqtrade_path", "freqtrade_rows", "with_kind", "with_unit"]

_KINDS = {"freqtrade": ("ohlc", "tick", "funding", "mark"), "tardis": ("tick", "quote", "book")}
_HOURLY = {"funding": "funding_rate", "mark": "mark"}
_TIMEFRAMES = (("w", 604_800), ("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1))


def check_kind(form: str, topic: MarketTopic) -> None:
    """Refuse a kind of data that a format has no place for."""
    if topic.kind not in _KINDS.get(form, (topic.kind,)):
        words = " or ".join(map(kind_word, _KINDS[form]))
        raise SettingsError(f"expected {words} for {form}, got {topic}; export it as parquet or csv")


def check_file_name_collisions(topics: Iterable[MarketTopic]) -> None:
    """Refuse topics that freqtrade keeps in one file, where each would overwrite the one before."""
    owners: dict[Path, MarketTopic] = {}
    for topic in topics:
        path = freqtrade_path(Path(), topic)
        if owners.setdefault(path, topic) != topic:
            raise SettingsError(
                f"expected a file name for each ticker, but freqtrade calls both {owners[path].ticker} and "
                f"{topic.ticker} {path.name}; export them into different folders"
            )


def with_kind(batches: Iterable[pa.RecordBatch], kind: str) -> Iterator[pa.RecordBatch]:
    """Add a ``kind`` column where an import could not identify the data kind by the other columns."""
    alike = [one for one in KINDS.values() if kind in KINDS and one.storage.columns == KINDS[kind].storage.columns]
    for rows in batches:
        yield rows.append_column("kind", pa.repeat(kind, len(rows))) if len(alike) > 1 or kind in LATE_KINDS else rows


def with_unit(batches: Iterable[pa.RecordBatch], unit: AmountUnit | None) -> Iterator[pa.RecordBatch]:
    """Yield rows with the column ``amount_unit``, which is null if the unit is not known."""
    text = pa.scalar(None if unit is None else str(unit), pa.string())
    for rows in batches:
        yield rows.append_column("amount_unit", pa.repeat(text, len(rows)))


def freqtrade_path(folder: Path, topic: MarketTopic) -> Path:
    """Return a topic's file in the data folder of one exchange."""
    pair = str(topic.ticker).rpartition(".")[0]
    name = re.sub(r"[/ .@$+:]", "_", pair)
    is_future = ":" in pair
    seconds = topic.period_seconds
    if topic.kind in _HOURLY:
        return folder / "futures" / f"{name}-1h-{_HOURLY[topic.kind]}.feather"
    if is_future:
        folder /= "futures"
    if seconds is None:
        return folder / f"{name}-trades.feather"
    timeframe = next(f"{seconds // size}{unit}" for unit, size in _TIMEFRAMES if not seconds % size)
    ending = "-futures" if is_future else ""
    return folder / f"{name}-{timeframe}{ending}.feather"


def freqtrade_rows(rows: pa.RecordBatch, unit: AmountUnit = BASE_UNIT) -> pa.RecordBatch:
    """Return bars or trades as freqtrade stores them: floats, milliseconds, and amounts in the base asset."""

    def floats(name: str) -> pa.Array:
        return as_floats(pa.chunked_array([rows[name]])).combine_chunks()

    is_bars = "start" in rows.schema.names
    if unit.is_inverse:
        raise SettingsError(
            f"expected {'bars with a volume' if is_bars else 'trades with an amount'} in the base asset, which "
            "freqtrade needs, found those of an inverse contract; export these as parquet or csv"
        )
    if is_bars:
        if rows["volume"].null_count:
            raise SettingsError("expected bars with a volume, which freqtrade needs; export these as parquet or csv")
        numbers = {name: floats(name) for name in ("open", "high", "low", "close", "volume")}
        numbers["volume"] = pc.divide(numbers["volume"], float(1 / unit.size))
        return pa.record_batch({"date": rows["start"].cast(pa.timestamp("ms", "UTC")), **numbers})
    price = floats("price")
    amount = pc.divide(floats("amount"), float(1 / unit.size))
    return pa.record_batch(
        {
            "timestamp": pc.divide(rows["time_ns"], 1_000_000),
            "id": rows["trade_number"].cast(pa.string()),
            "type": pa.nulls(len(rows), pa.string()),
            "side": pc.if_else(rows["taker_buy"], "buy", "sell"),
            "price": price,
            "amount": amount,
            "cost": pc.coalesce(floats("quote_amount"), pc.multiply(price, amount)),
        }
    )
