"""Converts a file's volumes from the unit that the user states, or checks that they are in the base asset."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from fractions import Fraction
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from relay.errors import SettingsError
from relay.files.bad_rows import BadRowsError
from relay.files.cells.numbers import NUMBER, clean_text_cells
from relay.files.columns import ColumnPlan
from relay.files.contracts import has_amounts_in_contracts
from relay.files.conversion import OTHER_VOLUME, Batch
from relay.files.layouts import normalize_column_name
from relay.model.contracts import BASE_UNIT
from relay.model.exchanges import facts_of
from relay.model.periods import DAY_NS
from relay.model.scaled import plain_text
from relay.model.tickers import Ticker
from relay.model.times import format_ns
from relay.model.venues import usual_unit

__all__ = ["ListedContract", "VolumeUnit", "is_all_zero"]

_Rows = dict[str, pa.Array]
_UNIT_PATTERN = re.compile(r"(\d{1,9}(?:\.\d{1,9})?)? ?(.*)", re.ASCII)
_DOLLAR_LIKE = re.compile(r"USD.?|.{1,2}USD|DAI|EUR|GBP|CHF|CAD|AUD")
_TURNOVER_MAX = 5e11
"""The highest plausible daily turnover in dollars: more than all exchanges have traded of one asset in a day."""
_AMOUNTS_MIN = 5
_BITCOIN_SUPPLY = 21e6
_UNIT_ADVICE = (
    "pass --volume-unit quote, --volume-unit base, or a contract's size such as --volume-unit 100USD; "
    "bars can also be stored without it: --columns volume=none"
)


class ListedContract(NamedTuple):
    """A contract's size in the market list, and the finest step of its amounts."""

    size: Decimal
    amount_step: Decimal


class VolumeUnit:
    """Checks and converts the volumes of one file.

    Args:
        stated: the text of ``--volume-unit``.
        is_yahoo: the file's preamble is that of Yahoo Finance.
        listed: what the market list says of the contract. Without it, a file of contracts may need ``stated``.
    """

    def __init__(
        self,
        plan: ColumnPlan,
        header: Sequence[str],
        ticker: Ticker,
        stated: str,
        note: Callable[[str], None],
        *,
        is_yahoo: bool,
        listed: ListedContract | None = None,
    ) -> None:
        self._listed = listed
        self._plan = plan
        self._ticker = ticker
        self._note = note
        self._role = "volume" if plan.kind == "bars" else "amount"
        self._name = header[plan.positions[self._role]] if header and self._role in plan.positions else ""
        self._is_stated = bool(stated) or self._role in plan.stated
        self._size, self._is_quote = _parse_unit(stated, ticker)
        self._stated = stated
        self._lock = threading.Lock()
        self._swapped_ns: list[int] = []
        self._has_sound_rows = False
        self._is_inverse = ticker.settle_asset == ticker.base
        names = set(map(normalize_column_name, header))
        self._is_yahoo = is_yahoo or ticker.exchange == "YAHOO" or bool(names & {"adjclose", "stocksplits"})
        is_plain = normalize_column_name(self._name) in ("volume", "vol") and "quote_volume" not in plan.positions
        if not self._is_stated and is_plain and plan.kind == "bars" and "marketcap" in names:
            note("beside a market cap, the volume is read in the quote asset; --volume-unit base changes that")
            self._is_stated = self._is_quote = True
        if not self._is_stated and re.search("[$€£¥]", self._name):
            raise self._unit_error("a currency sign in its name")

    def reject_swapped(self, batch: Batch) -> None:
        """Remove the rows whose two volumes fit their prices only the other way round, and count them as bad."""
        rows = batch.columns
        other = rows.get(f"quote_{self._role}", rows.get(OTHER_VOLUME))
        is_judged = not (self._stated or self._is_quote or self._plan.is_export)
        if other is None or self._role not in rows or not is_judged or has_amounts_in_contracts(self._ticker):
            return
        base = _to_float_array(rows[self._role])
        quote = _to_float_array(other) if f"quote_{self._role}" in rows else _cells_to_floats(other)
        low, high = self._price_range(rows)
        is_far = (quote < base * low * 0.9) | (quote > base * high * 1.1)
        is_swapped = is_far & (base > quote * low * 0.9) & (base < quote * high * 1.1)
        times_ns = rows["time"].to_numpy()[is_swapped].tolist()
        with self._lock:
            self._has_sound_rows |= bool(((base > 0) & ~is_far).any())
            self._swapped_ns += [min(times_ns), max(times_ns)] if times_ns else []

        def describe(at: int) -> str:
            return (
                f"expected quote {self._role} to be {self._role} times price, found the two swapped ({base[at]:.10g})"
            )

        if times_ns:
            batch.reject(np.flatnonzero(is_swapped).tolist(), describe, ": ", rows["time"])

    def check_swapped(self, *, skips_bad_rows: bool) -> None:
        """Report the rows that :meth:`reject_swapped` has removed from the whole file.

        Raises:
            SettingsError: there are such rows, and they are not to be skipped or no other row has a volume.
        """
        if not self._swapped_ns:
            return
        if not self._has_sound_rows:
            raise self._swapped_columns_error(1)
        found = (
            f"the two volumes swapped in rows from {format_ns(min(self._swapped_ns))} to "
            f"{format_ns(max(self._swapped_ns))}, but not in the others"
        )
        advice = "a second import with --skip-bad-rows and the two columns exchanged in --columns stores those rows"
        if not skips_bad_rows:
            raise BadRowsError(
                f"expected quote {self._role} to be {self._role} times price, found {found}; pass --skip-bad-rows to "
                f"import only the others; {advice}"
            )
        self._note(f"the file has {found}; {advice}")

    def _price_range(self, rows: _Rows) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
        low, high = ("low", "high") if self._role == "volume" else ("price", "price")
        return _to_float_array(rows[low]), _to_float_array(rows[high])

    def _swapped_columns_error(self, dollars: int) -> SettingsError:
        positions = self._plan.positions.items()
        moves = ",".join(f"{r.replace('quote_', '')}={at + 1},{r}=none" for r, at in positions if "quote_" in r)
        return SettingsError(
            f"expected the {self._role} in the base asset, found the two swapped, or contracts worth {dollars} "
            f"of the quote asset; pass --columns {moves or f'{self._role}=NAME'}"
        )

    def apply(self, rows: _Rows) -> _Rows:
        """Return the rows with their volume in the base asset, or without one.

        Raises:
            SettingsError: the unit is not stated, and the values are implausible for the base asset.
        """
        role = self._role
        quote = f"quote_{self._role}"
        if role not in rows or (self._plan.is_export and not self._stated):
            return rows
        if has_amounts_in_contracts(self._ticker):
            return self._as_contracts(rows)
        if not self._is_stated:
            self._check_volumes(rows)
        parts = [name for name in (role, "buy_volume", "sell_volume") if name in rows]
        if self._size != 1:
            rows = rows | {
                name: _to_stored_decimal(pc.multiply(_to_decimal256(rows[name]), self._size)) for name in parts
            }
        if not self._is_quote:
            return rows
        counted = rows[role]
        rows = {name: column for name, column in rows.items() if name not in parts}
        if role == "amount":
            self._note("amounts are the quote amount divided by the price, rounded to 18 decimals")
            rows[role] = _to_stored_decimal(pc.divide(_to_decimal256(counted), _to_decimal256(rows["price"])))
        return rows | {quote: counted}

    def _as_contracts(self, rows: _Rows) -> _Rows:
        """Keep the amounts in contracts, as these markets' feeds do. The contract size gives the quote amount."""
        role = self._role
        ticker = self._ticker
        is_sized = facts_of(ticker.exchange).has_contract_sizes
        if is_sized and not self._stated:
            if f"quote_{role}" in rows:
                return rows
            if self._listed is not None:
                return self._with_quote_amounts(rows, self._listed.size)
        usual_size = (usual_unit(ticker) or BASE_UNIT).size
        contract_size = self._size if self._stated else usual_size
        is_fitting = self._stated[:1].isdigit() if is_sized else contract_size == usual_size
        if not is_fitting or (self._stated and self._is_quote != self._is_inverse):
            size = str(usual_size) if not is_sized else "100" if self._is_inverse else "0.01"
            raise SettingsError(
                f"expected the {role} of {ticker} in contracts, as the exchange sends it, and their size, such as "
                f"--volume-unit {size}{ticker.quote if self._is_inverse else ticker.base}; "
                "`relay symbols --contracts --json` shows it, unless the exchange is simulated"
            )
        if not is_sized and not self._stated and (_to_float_array(rows[role]) % 1).any():
            unit = ticker.quote if usual_size == 1 else f"contracts of {usual_size} {ticker.quote}"
            option = "quote" if usual_size == 1 else f"{usual_size}{ticker.quote}"
            raise SettingsError(
                f"expected the {role} of {ticker} in {unit}, found fractions; ccxt's candles count "
                f"{ticker.base}. Pass --volume-unit {option} if it is {unit}; bars can also be stored without it: "
                "--columns volume=none"
            )
        return self._with_quote_amounts(rows, contract_size)

    def check_listed_size(self, rows: _Rows) -> None:
        """Check that a file's first rows count contracts of the listed size, and not coins.

        Raises:
            SettingsError: they seem to count coins.
        """
        role = self._role
        ticker = self._ticker
        if role not in rows or self._plan.is_export:
            return
        if self._stated:
            self._check_stated_size()
        if self._listed is None or self._stated:
            return
        size, step = self._listed
        unit = self._unit_text(size)
        if self._seem_coins(rows, size, step):
            raise SettingsError(
                f"expected the {role} of {ticker} in contracts of {unit}, as the exchange sends it, found values that "
                f"fit {ticker.base}; convert them to contracts, or pass --volume-unit {unit} if they are contracts"
            )
        self._note(f"the {role} is read in contracts of {unit}, as the market list says; --volume-unit changes that")

    def _check_stated_size(self) -> None:
        """Name the size that the user has stated for a market whose amounts stay contracts.

        Raises:
            SettingsError: the column's name says that it counts coins.
        """
        role = self._role
        ticker = self._ticker
        if not (ticker.settle and facts_of(ticker.exchange).has_contract_sizes):
            return
        if "base" in normalize_column_name(self._name) and role not in self._plan.stated and self._size != 1:
            raise SettingsError(
                f"expected the {role} of {ticker} in contracts, as the exchange sends it, found the column "
                f"{self._name!r:.40}; convert it to contracts, or name it with --columns {role}=NAME if it has them"
            )
        text = f"the {role} is read in contracts of {self._unit_text(self._size)}"
        if self._listed is not None and self._listed.size != self._size:
            text += f", although the market list says {self._unit_text(self._listed.size)}"
        self._note(text)

    def _unit_text(self, size: Decimal) -> str:
        return plain_text(size) + (self._ticker.quote if self._is_inverse else self._ticker.base)

    def _seem_coins(self, rows: _Rows, size: Decimal, step: Decimal) -> bool:
        quote = f"quote_{self._role}"
        if size == 1 and not self._is_inverse:
            return False
        if quote in rows:
            prices = _to_float_array(rows["close" if self._role == "volume" else "price"])
            values = _to_float_array(rows[self._role]) * prices
            stated = _to_float_array(rows[quote])
            return bool(2 * ((stated > values * 0.7) & (stated < values * 1.4)).sum() > (stated > 0).sum())
        amounts = {Fraction(one) for one in rows[self._role].to_pylist() if one}
        if 2 * sum(bool(one % Fraction(step)) for one in amounts) > len(amounts):
            return True
        # Coins are whole multiples of a large contract, which many different counts of contracts are not.
        is_large = size > 1 and not self._is_inverse and len(amounts) >= _AMOUNTS_MIN
        return is_large and not any(one % Fraction(size * step) for one in amounts)

    def _with_quote_amounts(self, rows: _Rows, contract_size: Decimal) -> _Rows:
        role = self._role
        sized = _to_stored_decimal(pc.multiply(_to_decimal256(rows[role]), contract_size))
        if self._is_inverse:
            return rows | {f"quote_{role}": sized}
        if role == "amount":
            return rows | {
                "quote_amount": _to_stored_decimal(pc.multiply(_to_decimal256(sized), _to_decimal256(rows["price"])))
            }
        return rows

    def _check_volumes(self, rows: _Rows) -> None:
        role = self._role
        low, high = self._price_range(rows)
        base = _to_float_array(rows[role])
        if f"quote_{role}" in rows:
            self._check_ratio(base, _to_float_array(rows[f"quote_{role}"]), low, high)
            return
        is_option = (self._ticker.settle or "").count("-") > 1
        if self._is_inverse and not is_option and base.any() and not (base % 1).any():
            raise self._unit_error("whole numbers, which for an inverse contract usually count contracts")
        if self._is_yahoo and role == "volume" and base.any() and not (base % 1).any():
            raise self._unit_error("the columns of Yahoo Finance, which counts crypto volumes in the quote asset")
        times = np.unique(rows["time"].to_numpy()) if role == "volume" else np.empty(0)
        days = max(1, np.diff(times).min() / DAY_NS) if len(times) > 1 else 1
        is_too_much = (base * low > _TURNOVER_MAX * days) & bool(_DOLLAR_LIKE.fullmatch(self._ticker.quote))
        is_too_much |= (base > _BITCOIN_SUPPLY * days) & (self._ticker.base in ("BTC", "XBT"))
        if 100 * is_too_much.sum() > len(base):
            raise self._unit_error(
                f"{base[is_too_much][0]:,.0f}, which is more {self._ticker.base} than is ever traded"
            )

    def _check_ratio(self, *columns: NDArray[np.float64]) -> None:
        """Check that the quote volume divided by the base volume lies within the price range."""
        is_traded = (columns[0] > 0) & (columns[1] > 0)
        base, quote, low, high = (column[is_traded] for column in columns)
        is_other = (quote < base * low * 0.999) | (quote > base * high * 1.001)
        for dollars in (1, 10, 100):
            # In coin-margined futures, the volume is in contracts and the quote volume column is in the base asset.
            fits = is_other & (quote * low * 0.999 < base * dollars) & (base * dollars < quote * high * 1.001)
            if 2 * fits.sum() > len(base):
                raise self._swapped_columns_error(dollars)
        is_far = (quote < base * low * 0.9) | (quote > base * high * 1.1)
        if 2 * is_far.sum() > len(base):
            size = np.median(quote / (base * (low + high) / 2))
            raise SettingsError(
                f"expected quote {self._role} to be {self._role} times price, found {size:.2g} times that; if it "
                f"counts contracts, pass their size, such as --volume-unit 0.01{self._ticker.base}; if the quote "
                f"{self._role} is something else, pass --columns quote_{self._role}=none"
            )

    def _unit_error(self, evidence: str) -> SettingsError:
        return SettingsError(f"expected the {self._role} in {self._ticker.base}, found {evidence}; {_UNIT_ADVICE}")


def is_all_zero(columns: Iterable[pa.Array]) -> bool:
    """Return whether there are rows, and all their cells are zero or empty."""
    has_rows = False
    for cells in columns:
        if not pc.all(
            pc.match_substring_regex(clean_text_cells(cells), r"^[-+]?[0.,]+([eE].*)?$"), min_count=0
        ).as_py():
            return False
        has_rows = has_rows or bool(len(cells))
    return has_rows


def _parse_unit(text: str, ticker: Ticker) -> tuple[Decimal, bool]:
    """Return the size of one unit, and whether it is in the quote asset."""
    assets = {"": False, "BASE": False, "QUOTE": True, ticker.base: False, ticker.quote: True}
    found = _UNIT_PATTERN.fullmatch(text.upper())
    size, asset = ("1", text.upper()) if text.upper() in assets or not found else found.groups("1")
    if asset not in assets or (text and not asset) or not Decimal(size):
        raise SettingsError(
            f"expected --volume-unit base, quote, or a size such as 0.01{ticker.base} or 100{ticker.quote}, "
            f"got {text!r}"
        )
    return Decimal(size), assets[asset]


def _to_float_array(column: pa.Array) -> NDArray[np.float64]:
    return np.asarray(column.cast(pa.float64()).fill_null(0), np.float64)


def _cells_to_floats(cells: pa.Array) -> NDArray[np.float64]:
    """Return plain numbers as floats, and 0 for any other cell."""
    text = clean_text_cells(cells)
    return _to_float_array(pc.if_else(pc.match_substring_regex(text, r"^\d+(\.\d*)?([eE][-+]?\d+)?$"), text, None))


def _to_decimal256(column: pa.Array) -> pa.Array:
    return column.cast(pa.decimal256(37, 18))


def _to_stored_decimal(column: pa.Array) -> pa.Array:
    return pc.round(column, 18).cast(NUMBER)
