"""Rules for files of derivatives: the unit of their amounts, and checks that a file matches its ticker."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from decimal import Decimal
from itertools import pairwise

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.columns import ColumnPlan, Sample
from relay.files.layouts import normalize_column_name
from relay.model.contracts import AmountUnit
from relay.model.evidence import COUNTED_NUMBERS
from relay.model.exchanges import EXCHANGES, facts_of
from relay.model.kinds.form import Columns
from relay.model.kinds.registry import OPEN_INTEREST
from relay.model.tickers import ASSET_ALIASES, Ticker
from relay.model.venues import (
    AGGREGATE_MARK,
    EXCHANGES_WITH_VENUES,
    exchange_of_venue,
    has_local_numbers,
    market_of_venue,
    sends_no_time,
    usual_unit,
)

__all__ = [
    "TARDIS_NAMES",
    "adjust_to_feed",
    "are_ids_counted",
    "are_ids_row_numbers",
    "check_market",
    "check_nautilus_market",
    "check_tardis_market",
    "has_amounts_in_contracts",
    "has_finer_times",
    "has_non_sequential_ids",
    "resembles_ticker",
    "strip_contract_suffix",
    "writes_rows_twice",
]

TARDIS_NAMES = frozenset({"exchange", "symbol", "timestamp", "localtimestamp"})
_RELABELLED_NS = 1_782_345_600 * 10**9
"""From 25 June 2026 on, a row of Binance's USD-M metrics holds the state five minutes after its label. Those of COIN-M
always did (binance/binance-public-data#491)."""
_METRICS_NS = 300 * 10**9
_METRICS_DELAY_MAX_NS = 30 * 10**9
"""Some rows of autumn 2024 are stamped up to 5 s after their five minutes."""
_ALL_LIQUIDATIONS_NS = 1_740_528_000 * 10**9
"""26 February 2025, from when Tardis records all of Bybit's liquidations (tardis-node, mappers/index.ts)."""
_JUDGED_IDS_MIN = 10
_INTEREST_NAMES = ("openinterest", "openinterestamount", "oi", "openinterestvalue")
_SPOT_WIDTHS = {"binance-trades": 7, "binance-aggtrades": 8}
"""The number of columns in Binance's headerless spot archives. Futures archives lack the last column."""
_SINGLE_TRADE_HEADER = ["id", "price", "qty", "quote_qty", "time", "is_buyer_maker"]
_AGGREGATED_TRADE_HEADER = [
    "agg_trade_id",
    "price",
    "quantity",
    "first_trade_id",
    "last_trade_id",
    "transact_time",
    "is_buyer_maker",
]


def check_tardis_market(venue: str, symbol: str, ticker: Ticker) -> None:
    """Refuse Tardis's rows of a contract for a spot ticker, and those of spot or another exchange for a contract."""
    exchange, is_contract = market_of_venue(venue, symbol) or ("", False)
    if exchange == ticker.exchange and is_contract and not ticker.settle:
        raise SettingsError(_contract_file_message(ticker))
    if ticker.settle and exchange == ticker.exchange and not is_contract:
        raise SettingsError(_spot_file_message(ticker))
    # Refuse another exchange's contract, because each exchange has its own units.
    if ticker.settle and exchange not in ("", ticker.exchange) and ticker.exchange in EXCHANGES_WITH_VENUES:
        raise SettingsError(f"expected a file of {ticker}, found one of {venue}; correct --ticker")


def check_nautilus_market(instrument: str, ticker: Ticker) -> None:
    """Refuse a NautilusTrader file of another exchange, of spot for a contract ticker, or the reverse."""
    symbol, _, venue = instrument.rpartition(".")
    endings = facts_of(venue).nautilus_contracts
    if endings and (venue != ticker.exchange or bool(re.fullmatch(endings, symbol)) != bool(ticker.settle)):
        raise SettingsError(
            f"expected a file of {ticker}, found one of {instrument!r:.60}; correct --ticker, or insist with --symbol"
        )


def check_market(
    header: list[str], sample: Sequence[Sequence[str]], plan: ColumnPlan, ticker: Ticker, *, symbol: str, layout: str
) -> None:
    """Refuse trades of a contract for a spot ticker and the reverse, and ids of another kind than the feed's.

    Args:
        sample: the first cells of each column.
        symbol, layout: the values of ``--symbol`` and ``--layout``.
    """
    header = [name.lower() for name in header]
    names = set(header)
    normal = [normalize_column_name(name) for name in header]
    is_tardis = set(normal) >= TARDIS_NAMES
    if plan.form is not None and plan.form.kind.of_contracts and not ticker.settle:
        raise SettingsError(
            f"expected a contract such as {ticker.symbol}:{ticker.quote}.{ticker.exchange} for {plan.form.form.noun}, "
            f"got {ticker}; correct --ticker, or pass --kind"
        )
    if is_tardis:
        venue, first = (next(iter(sample[normal.index(name)]), "") for name in ("exchange", "symbol"))
        check_tardis_market(venue.lower(), symbol or first, ticker)
    _check_instrument(normal, sample, ticker, symbol)
    if plan.form is not None:
        _check_interest_unit(header, sample, plan, ticker)
        if ticker.exchange == "BINANCE" and not ticker.settle and {"bestbidqty", "transactiontime"} <= set(normal):
            raise SettingsError(_contract_file_message(ticker))
        return
    if ticker.exchange == "BYBIT" and not ticker.settle and "trdmatchid" in names:
        raise SettingsError(_contract_file_message(ticker))
    if ticker.exchange != "BINANCE":
        return
    if not ticker.settle and (
        header[-len(_SINGLE_TRADE_HEADER) :] == _SINGLE_TRADE_HEADER
        or header[-len(_AGGREGATED_TRADE_HEADER) :] == _AGGREGATED_TRADE_HEADER
    ):
        raise SettingsError(_contract_file_message(ticker))
    width = _SPOT_WIDTHS.get(plan.layout)
    if width and not header and not layout and (len(sample) == width) == bool(ticker.settle):
        found = _spot_file_message(ticker) if ticker.settle else _contract_file_message(ticker)
        raise SettingsError(f"{found}, or --layout {plan.layout} if its columns were changed")
    ids = [cell for cell in sample[header.index("id")] if cell] if is_tardis and "id" in names else []
    is_exported = bool(ids) and all(cell.startswith(AGGREGATE_MARK) and len(cell) > 1 for cell in ids)
    is_single = (
        (is_tardis and not is_exported)
        or names >= set(_SINGLE_TRADE_HEADER)
        or plan.layout in ("binance-trades", "binance-stream-trades")
    )
    if not ticker.settle or "id" not in plan.positions.keys() - plan.stated:
        return
    if {"aggressor_side", "ts_event", "receipt_timestamp"} <= names:
        raise SettingsError(
            f"expected aggregated trades, whose ids {ticker} has, found NautilusTrader's, which may be single ones; "
            "pass --columns id=trade_id if they are aggregates, or else --columns id=none"
        )
    if is_single:
        raise SettingsError(
            f"expected aggregated trades, whose ids {ticker} has, found single trades; import the aggTrades file, or "
            "store these without their ids: --columns id=none"
        )


def _check_instrument(normal: Sequence[str], sample: Sample, ticker: Ticker, symbol: str) -> None:
    """Refuse OKX's spot trades (``BTC-USDT``) for a contract ticker, which would read the amounts as contracts."""
    if ticker.exchange != "OKX" or not ticker.settle or symbol or not {"instrumentname", "createdtime"} <= set(normal):
        return
    if set(sample[normal.index("instrumentname")]) == {f"{ticker.base}-{ticker.quote}"}:
        raise SettingsError(_spot_file_message(ticker))


def _check_interest_unit(header: Sequence[str], sample: Sample, plan: ColumnPlan, ticker: Ticker) -> None:
    """Refuse open interest given as a currency value, as many vendors do, unless the market's amounts are dollars."""
    role = "amount" if plan.data_kind == OPEN_INTEREST.name else "open_interest"
    at = plan.positions.get(role)
    counts_dollars = usual_unit(ticker) == AmountUnit(is_inverse=True)
    if at is None or not header or counts_dollars:
        return
    if any(re.search("[$€£]", text) for text in (header[at], *sample[at])):
        raise SettingsError(
            f"expected open interest in the unit of {ticker}'s amounts, found a currency sign in {header[at]!r}; "
            f"choose a column of amounts with --columns {role}=NAME"
        )


def writes_rows_twice(plan: ColumnPlan) -> bool:
    """Return whether a source writes each event twice (binance/binance-public-data#259)."""
    return plan.layout == "binance-liquidations"


def has_amounts_in_contracts(ticker: Ticker) -> bool:
    """Return whether a market's feed gives amounts in contracts instead of the base asset."""
    is_inverse = ticker.settle_asset == ticker.base and usual_unit(ticker) is not None
    is_sized = facts_of(ticker.exchange).has_contract_sizes
    # Exclude options, whose suffix has more hyphens because it includes the strike and the type.
    return ticker.settle is not None and ticker.settle.count("-") < 2 and (is_inverse or is_sized)


def has_non_sequential_ids(
    ticker: Ticker, header: Sequence[str], position: int, ids: Sequence[str], *, is_stated: bool
) -> bool:
    """Return whether a column's trade ids are not the numbers that the market's feed gives its trades.

    Deribit's feed has ``trade_seq``. Its ``trade_id``, which Tardis keeps, is shared by all markets of a currency.
    Of an exchange without facts, the first ``ids`` of the file decide.
    """
    if header and normalize_column_name(header[position]) == "tradenumber":
        return False
    if ticker.exchange == "DERIBIT" and header and not is_stated:
        return (
            set(map(normalize_column_name, header)) >= TARDIS_NAMES
            or normalize_column_name(header[position]) == "tradeid"
        )
    if ticker.exchange not in EXCHANGES:
        return len(set(ids)) >= _JUDGED_IDS_MIN and all(map(str.isdecimal, ids)) and not _mostly_rise_by_one(ids)
    return has_local_numbers(str(ticker))


def are_ids_counted(ticker: Ticker, ids: Sequence[str]) -> bool:
    """Return whether a file's first ids count the trades of a market whose feed has local numbers."""
    if not (facts_of(ticker.exchange).has_counted_downloads and all(map(str.isdecimal, ids))):
        return False
    return _mostly_rise_by_one(ids) and max(map(int, ids)) < len(COUNTED_NUMBERS) // 2


def _mostly_rise_by_one(ids: Sequence[str]) -> bool:
    steps = [later - earlier for earlier, later in pairwise(sorted(set(map(int, ids))))]
    return 2 * steps.count(1) >= len(steps)


def has_finer_times(ticker: Ticker, header: Sequence[str]) -> bool:
    """Return whether a file's trade times are more precise than the milliseconds of the exchange's live feed."""
    return ticker.exchange == "BYBIT" and "trdmatchid" in map(normalize_column_name, header)


def are_ids_row_numbers(ticker: Ticker, ids: Sequence[str]) -> bool:
    """Return whether ids are only row numbers, as in Bybit's spot archive. Bybit's real trade ids have 19 digits."""
    return ticker.exchange == "BYBIT" and all(cell.isdecimal() and len(cell) < 12 for cell in ids)


def strip_contract_suffix(symbol: str, ticker: Ticker) -> str:
    """Return a perpetual's symbol without a suffix such as ``-SWAP`` or ``-PERP``."""
    if not ticker.settle or "-" in ticker.settle:
        return symbol
    return re.sub(r"[-_ ](swap|perp|perpetual)$", "", symbol, flags=re.IGNORECASE)


def resembles_ticker(symbol: str, ticker: Ticker) -> bool:
    """Return whether a symbol may be that of a ticker. Some, such as ``BTC-PERPETUAL``, name no quote asset."""
    symbol = symbol.upper()
    bases = [ticker.base, *(old for old, new in ASSET_ALIASES.items() if new == ticker.base)]
    rests = [symbol.replace(base, "", 1) for base in bases if base in symbol]
    if rests and (dollars := re.search("USD[TC]?", rests[0])):
        return dollars[0] in ticker.quote and ticker.quote in rests[0]
    return bool(rests) and (ticker.quote in rests[0] or symbol.startswith(tuple(bases)))


def adjust_to_feed(
    plan: ColumnPlan, header: Sequence[str], ticker: Ticker, note: Callable[[str], None], rows: Columns
) -> Columns:
    """Convert a file's values to the conventions of the live feed, for the sources that are known to differ."""
    if _has_only_receipts(plan, header, ticker, rows):
        note(
            "a row's only time is taken as its time of receipt, from which joins estimate the exchange's; "
            "pass --columns received=none if it is the exchange's own"
        )
        rows = rows | {"received": pc.coalesce(rows.get("received", rows["time"]), rows["time"])}
    if plan.layout == "binance-metrics":
        return _adjust_binance_metrics(ticker, note, rows)
    if plan.layout == "deribit-funding":
        return rows | {"interval_hours": pa.repeat(1, len(rows["time"]))}
    if "exchange" not in rows:
        return _halve_open_interest(plan, header, ticker, note, rows)
    venues = pc.ascii_lower(rows["exchange"]).fill_null("")
    facts = {venue: facts_of(exchange_of_venue(venue)) for venue in pc.unique(venues).to_pylist()}
    has_both_sides = _is_among(venues, [venue for venue in facts if facts[venue].has_two_sided_interest])
    if "open_interest" in rows and pc.any(has_both_sides).as_py():
        note("this exchange counts the open interest of both sides, so it is halved")
        interest = rows["open_interest"]
        rows = rows | {"open_interest": pc.if_else(has_both_sides, _halve_values(interest), interest)}
    caution = dict(facts_of(ticker.exchange).unit_cautions).get(plan.data_kind)
    if caution and not plan.is_export:
        note(caution)
    if plan.form is not None and "is_sample" in plan.form.roles and "is_sample" not in rows:
        is_old_bybit = pc.and_(pc.equal(venues, "bybit"), pc.less(rows["time"], _ALL_LIQUIDATIONS_NS))
        is_sampled = _is_among(venues, [venue for venue in facts if facts[venue].has_sampled_liquidations])
        rows = rows | {"is_sample": pc.or_(is_sampled, is_old_bybit)}
    return rows


def _is_among(cells: pa.Array, values: Sequence[str]) -> pa.Array:
    return pc.is_in(cells, pa.array(values, cells.type))


def _has_only_receipts(plan: ColumnPlan, header: Sequence[str], ticker: Ticker, rows: Columns) -> bool:
    """Return whether the only time of some rows is a time of receipt, not the exchange's time."""
    if plan.form is None or plan.is_export or not plan.form.kind.may_be_undated:
        return False
    is_undated = sends_no_time(ticker, plan.data_kind)
    if "received" in rows:
        return is_undated and rows["received"].null_count > 0
    is_named_so = (
        bool(header) and normalize_column_name(header[plan.positions["time"]]) in plan.form.aliases["received"]
    )
    return (is_undated or is_named_so) and "received" not in plan.stated


def _halve_open_interest(
    plan: ColumnPlan, header: Sequence[str], ticker: Ticker, note: Callable[[str], None], rows: Columns
) -> Columns:
    """Halve open interest that sums longs and shorts, if its column has the exchange's original name.

    Our own exports, recognized by the column ``time_ns``, are left unchanged.
    """
    names = [normalize_column_name(name) for name in header]
    if not facts_of(ticker.exchange).has_two_sided_interest or not names or "timens" in names:
        return rows
    halves = {}
    for role, at in plan.positions.items():
        if names[at] in _INTEREST_NAMES and role not in plan.stated:
            note(
                f"this exchange counts the open interest of both sides, so {header[at]!r} is halved; a column that "
                "--columns names is stored as it is"
            )
            halves[role] = _halve_values(rows[role])
    return rows | halves


def _halve_values(values: pa.Array) -> pa.Array:
    return pc.round(pc.multiply(values.cast(pa.decimal256(38, 18)), Decimal("0.5")), 18).cast(values.type)


def _adjust_binance_metrics(ticker: Ticker, note: Callable[[str], None], rows: Columns) -> Columns:
    delays_ns = pc.subtract(rows["time"], pc.multiply(pc.divide(rows["time"], _METRICS_NS), _METRICS_NS))
    delays_ns = pc.if_else(pc.less_equal(delays_ns, _METRICS_DELAY_MAX_NS), delays_ns, 0)
    if pc.any(pc.greater(delays_ns, 0)).as_py():
        note("rows that are stamped a few seconds late are stored at the start of their five minutes")
    times = pc.subtract(rows["time"], delays_ns)
    is_inverse = ticker.settle_asset == ticker.base
    # The last file before the relabelling ends with a midnight row that is still labelled in the old way.
    is_old_file = (
        pc.any(pc.less(times, _RELABELLED_NS)).as_py() and pc.all(pc.less_equal(times, _RELABELLED_NS)).as_py()
    )
    is_early = pc.or_(pc.and_(pc.greater_equal(times, _RELABELLED_NS), not is_old_file), is_inverse)
    if pc.any(is_early).as_py():
        note("these rows hold the state five minutes after their label, and are stored at that time")
    rows = rows | {"time": pc.if_else(is_early, pc.add(times, _METRICS_NS), times)}
    # Drop the quote amount of a COIN-M contract, because the file gives that value in the base asset.
    return {name: values for name, values in rows.items() if not (is_inverse and name == "quote_amount")}


def _contract_file_message(ticker: Ticker) -> str:
    example = f"{ticker.symbol}:{ticker.base if ticker.quote == 'USD' else ticker.quote}.{ticker.exchange}"
    return f"expected a file of the spot market {ticker}, found one of contracts; pass a ticker such as {example}"


def _spot_file_message(ticker: Ticker) -> str:
    spot = Ticker(ticker.base, ticker.quote, ticker.exchange)
    return f"expected a file of the contract {ticker}, found one of a spot market; pass a ticker such as {spot}"
