"""A market as the files of NautilusTrader's ``ParquetDataCatalog``, with numbers of 16 bytes."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.formats.nautilus import known_ranges_to_metadata, missing_ranges_to_metadata
from relay.files.source import PriceRange
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import decimals_needed, plain_text
from relay_client.common.files import write_batches
from relay_client.export.events import Events, Instrument

__all__ = ["instrument_id", "write_catalog"]

_DECIMALS_MAX = 16
_ADD, _UPDATE, _DELETE, _CLEAR = range(1, 5)
_LAST_FLAG = 128
_SNAPSHOT_FLAG = 32
_FOLDERS = {"book": "order_book_deltas", "quote": "quote_tick", "tick": "trade_tick", "funding": "funding_rate_update"}
_EARLIER_BOOK_FOLDER = "order_book_delta"
"""The name of the book folder in NautilusTrader 1.221."""
_LIMITS = ("lot_size", "max_quantity", "min_quantity", "max_notional", "min_notional", "max_price", "min_price")
_Columns = dict[str, pa.Array]


def instrument_id(instrument: Instrument) -> str:
    """Return NautilusTrader's id, which distinguishes contracts from spot, such as ``BTCUSDT-PERP.BINANCE``."""
    ticker = instrument.ticker
    expiry = _expiry(instrument)
    if ticker.exchange == "OKX":
        symbol = f"{ticker.base}-{ticker.quote}" + (f"-{expiry or 'SWAP'}" if ticker.settle else "")
        return f"{symbol}.OKX"
    # Use a hyphen, because NautilusTrader 1.221 treats a name with an underscore as a spread.
    symbol = ticker.base + ticker.quote + (f"-{expiry}" if expiry else "")
    if ticker.exchange == "BYBIT":
        contract = "-INVERSE" if instrument.unit.is_inverse else "-LINEAR"
        symbol += contract if ticker.settle else "-SPOT"
    elif ticker.settle and not expiry:
        symbol += "-PERP"
    return f"{symbol}.{ticker.exchange}"


def write_catalog(events: Events, instrument: Instrument, folder: Path, *, missing_quotes: Sequence[Range]) -> None:
    """Write the instrument, and one file for each kind that has events."""
    name = instrument_id(instrument)
    precisions = {
        "price_precision": _precision(instrument.price_step),
        "size_precision": _precision(instrument.amount_step),
    }
    metadata = {"instrument_id": name} | {key: str(value) for key, value in precisions.items()}
    data = folder / "data"
    sort, row = _instrument_folder_and_row(instrument, precisions)
    write_batches([row], data / sort / name / _file_name(0, 0), "parquet")
    for kind, place in _FOLDERS.items():
        if edges := [rows["local_ns"][at].as_py() for rows in events.read(kind) for at in (0, -1)]:
            path = data / place / name / _file_name(edges[0], edges[-1])
            # Only quotes need their holes in the metadata; for the other kinds, the rows themselves show them.
            unknown = missing_ranges_to_metadata(missing_quotes) if kind == "quote" else {}
            if kind == "book":
                unknown = known_ranges_to_metadata(_known_ranges(events))
            write_batches(_batches(events, kind, metadata | unknown), path, "parquet")
    if events.counts["book"]:
        shutil.copytree(data / _FOLDERS["book"], data / _EARLIER_BOOK_FOLDER)


def _known_ranges(events: Events) -> dict[int, PriceRange]:
    """Return the known range of each snapshot that has one, by its local time. The rows cannot state it."""
    ends = ["complete_from", "complete_to"]
    is_bounded = pc.field("is_snapshot") & (pc.field(ends[0]).is_valid() | pc.field(ends[1]).is_valid())
    found: dict[int, PriceRange] = {}
    for rows in events.read("book"):
        snapshots = pa.table(rows).filter(is_bounded).group_by(["local_ns", *ends], use_threads=False).aggregate([])
        for row in snapshots.to_pylist():
            found[row["local_ns"]] = row["complete_from"], row["complete_to"]
    return found


def _expiry(instrument: Instrument) -> str:
    return (instrument.ticker.settle or "").partition("-")[2]


def _precision(step: Decimal) -> int:
    decimals = decimals_needed([step])
    if decimals > _DECIMALS_MAX:
        raise SettingsError(
            f"expected at most {_DECIMALS_MAX} decimals for NautilusTrader, found {decimals}; export as parquet or csv"
        )
    return decimals


def _file_name(first_ns: int, last_ns: int) -> str:
    times = (divmod(one, SECOND_NS) for one in (first_ns, last_ns))
    texts = (f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H-%M-%S}-{rest:09}Z" for seconds, rest in times)
    return "_".join(texts) + ".parquet"


def _instrument_folder_and_row(instrument: Instrument, precisions: dict[str, int]) -> tuple[str, pa.Table]:
    """Return the instrument's folder and its row."""
    ticker = instrument.ticker
    cells: dict[str, Any] = {
        "id": instrument_id(instrument),
        "raw_symbol": instrument.native_symbol or ticker.base + ticker.quote,
        "base_currency": ticker.base,
        "quote_currency": ticker.quote,
        **{name: pa.scalar(value, pa.uint8()) for name, value in precisions.items()},
        "price_increment": plain_text(instrument.price_step),
        "size_increment": plain_text(instrument.amount_step),
        "multiplier": plain_text(instrument.unit.size),
        **dict.fromkeys(_LIMITS, pa.scalar(None, pa.string())),
        **dict.fromkeys(("margin_init", "margin_maint", "maker_fee", "taker_fee"), "0"),
        "info": b"null",
        **dict.fromkeys(("ts_event", "ts_init"), pa.scalar(0, pa.uint64())),
    }
    sort = "currency_pair"
    if ticker.settle:
        sort = "crypto_perpetual"
        cells |= {"settlement_currency": ticker.settle_asset, "is_inverse": instrument.unit.is_inverse, "lot_size": "1"}
    if expiry := _expiry(instrument):
        sort = "crypto_future"
        usual_ns = int(datetime.strptime(f"{expiry} 08Z", "%y%m%d %H%z").timestamp()) * SECOND_NS
        cells["underlying"] = cells.pop("base_currency")
        cells["activation_ns"] = pa.scalar(0, pa.uint64())
        cells["expiration_ns"] = pa.scalar(instrument.expires_at_ns or usual_ns, pa.uint64())
    columns = {name: pa.repeat(cell, 1) for name, cell in cells.items()}
    return sort, pa.table(columns, metadata={"class": sort.title().replace("_", "")})


def _batches(events: Events, kind: str, metadata: dict[str, str]) -> Iterator[pa.RecordBatch]:
    convert = {
        "book": _book_delta_columns,
        "quote": _quote_columns,
        "tick": _trade_columns,
        "funding": _funding_rate_columns,
    }[kind]
    for rows in events.read(kind):
        columns = convert(rows)
        columns["ts_event"] = rows["time_ns"].cast(pa.uint64())
        columns["ts_init"] = rows["local_ns"].cast(pa.uint64())
        fields = [pa.field(name, one.type, name in ("interval", "next_funding_ns")) for name, one in columns.items()]
        yield pa.record_batch(list(columns.values()), schema=pa.schema(fields, metadata))


def _book_delta_columns(rows: pa.RecordBatch) -> _Columns:
    is_snapshot = np.asarray(rows["is_snapshot"])
    signs = pc.sign(rows["amount"]).fill_null(-1).to_numpy()
    is_last = np.diff(rows["number"].to_numpy(), append=-1) != 0
    actions = np.select([signs < 0, signs == 0, is_snapshot], [_CLEAR, _DELETE, _ADD], _UPDATE)
    # The last row gets no snapshot flag: NautilusTrader 1.221 ends an update only if _LAST_FLAG is set alone.
    flags = np.select([is_last, is_snapshot], [_LAST_FLAG, _SNAPSHOT_FLAG], 0)
    return {
        "action": pa.array(actions, pa.uint8()),
        "side": _side_codes(pc.equal(rows["side"], "bid")),
        "price": _to_fixed_point(rows["price"]),
        "size": _to_fixed_point(rows["amount"]),
        "order_id": pa.array(np.zeros(len(rows), np.uint64)),
        "flags": pa.array(flags, pa.uint8()),
        "sequence": pc.max_element_wise(rows["sequence"], 0).cast(pa.uint64()),
    }


def _quote_columns(rows: pa.RecordBatch) -> _Columns:
    names = ("bid_price", "ask_price", "bid_amount", "ask_amount")
    return {name.replace("amount", "size"): _to_fixed_point(rows[name]) for name in names}


def _trade_columns(rows: pa.RecordBatch) -> _Columns:
    return {
        "price": _to_fixed_point(rows["price"]),
        "size": _to_fixed_point(rows["amount"]),
        "aggressor_side": _side_codes(rows["taker_buy"]),
        "trade_id": pc.coalesce(rows["exchange_trade_id"], rows["trade_number"].cast(pa.string())),
    }


def _funding_rate_columns(rows: pa.RecordBatch) -> _Columns:
    return {
        "rate": pa.array([json.dumps(plain_text(rate)) for rate in rows["rate"].to_pylist()], pa.binary()),
        "interval": pc.divide(rows["interval_seconds"], 60).cast(pa.uint16()),
        "next_funding_ns": pa.nulls(len(rows), pa.uint64()),
    }


def _side_codes(is_buy: pa.Array) -> pa.Array:
    return pc.if_else(is_buy, 1, 2).fill_null(0).cast(pa.uint8())


def _to_fixed_point(numbers: pa.Array) -> pa.Array:
    return numbers.fill_null(Decimal(0)).cast(pa.decimal128(38, _DECIMALS_MAX)).view(pa.binary(16))
