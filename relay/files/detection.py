"""Decides what kind of data a file holds, from its columns, its first values and its name."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from relay.errors import SettingsError
from relay.files.columns import ColumnPlan, Sample, candidate_plans, detect_kind_and_roles, listed, named_layout
from relay.files.contracts import TARDIS_NAMES
from relay.files.form_columns import form_plan, form_roles, has_stated_roles
from relay.files.forms import FORMS, KindForm, plain_name
from relay.files.layouts import SIDES, normalize_column_name
from relay.files.options import ReadOptions
from relay.model.kinds.registry import BOOK, TICK, kind_name, kind_word
from relay.model.tickers import Ticker
from relay.protocol.recordings import BARS

__all__ = ["ambiguous_kind_error", "detect_column_plans", "kind_from_path", "stated_kind"]

_BAR_OR_TRADE = {BARS: "bars", TICK.name: "trades"}
_KIND_OF_TABLE = {plain_name(one.kind.storage.table): one.kind.name for one in FORMS}
_CANDLE_KINDS = [one.kind.name for one in FORMS if one.form.is_candles]
_ZERO = re.compile(r"[-+]?[0.,]+([eE].*)?")
_BIDS = ("bid", "b", "bids")
_ASKS = ("ask", "a", "asks")
_TYPE_COLUMNS = ("type", "kind", "action", "event", "eventtype", "datatype", "pricetype", "candletype")
_ORDER_ACTIONS = ({"a", "c"}, {"add", "cancel"}, {"insert", "delete"}, {"partial", "update"}, {"make", "take"})
"""Pairs of actions that both occur in a file of order or level changes."""
_LADDER_LEVELS = 3
_EXCHANGE_VOLUMES = ("quote_volume", "buy_quote_volume")


def stated_kind(options: ReadOptions) -> str:
    """Return the kind that the user has stated, or empty text."""
    if not options.kind:
        return named_layout(options.layout).kind if options.layout else ""
    kinds = dict.fromkeys([*_BAR_OR_TRADE, *(one.kind.name for one in FORMS)])
    kind = _KIND_OF_TABLE.get(plain_name(options.kind)) or kind_name(options.kind)
    if kind not in kinds:
        raise SettingsError(f"expected --kind out of {', '.join(map(kind_word, kinds))}, got {options.kind!r:.80}")
    return kind


def kind_from_path(path: Path, ticker: Ticker, *, is_tardis: bool = False) -> str:
    """Return the kind that a file's name or the nearest folder shows, or empty text.

    Users name folders freely, so only folder names that data sources create count. For Tardis, any name of the file's
    own folder counts too, because nothing else distinguishes its liquidations from its trades.
    """
    parts = [part.lower() for part in reversed(path.absolute().parts)]
    # Remove the base asset from the file name, because an asset may be called INDEX or BOOK.
    parts[0] = re.sub(rf"^{re.escape(ticker.base.lower())}(?![a-z])", "", parts[0])
    for level, part in enumerate(parts):
        is_near = level == 0 or (level == 1 and is_tardis)
        for one in FORMS:
            if is_near and one.form.names and re.search(one.form.names, part):
                return one.kind.name
            if one.form.folders and re.fullmatch(one.form.folders, part):
                return one.kind.name
        if "trades" in part:
            break
    return ""


def ambiguous_kind_error(expected: str, found: str, likely: str, otherwise: str) -> SettingsError:
    """Return the error for a file whose name, columns and values suggest different data kinds."""
    return SettingsError(
        f"expected {expected}, found {found}, so it probably holds the kind {likely}; pass --kind "
        f"{likely.split(maxsplit=1)[0]}, or --kind {otherwise} if it does not"
    )


def detect_column_plans(
    path: Path,
    header: Sequence[str] | None,
    sample: Sample,
    ticker: Ticker,
    options: ReadOptions,
    note: Callable[[str], None],
) -> list[ColumnPlan]:
    """Return the ways to read a file, all of one kind. There are several only without a header.

    Raises:
        SettingsError: the file's name, columns and values suggest different kinds, or columns are missing.
    """
    return _ColumnPlanDetector(path, header, sample, ticker, options, note).plans()


def _are_distinct_price_levels(prices: Sequence[float]) -> bool:
    return len(set(prices)) == len(prices) >= _LADDER_LEVELS


class _ColumnPlanDetector:
    def __init__(
        self,
        path: Path,
        header: Sequence[str] | None,
        sample: Sample,
        ticker: Ticker,
        options: ReadOptions,
        note: Callable[[str], None],
    ) -> None:
        self._path = path
        self._header = header
        self._sample = sample
        self._ticker = ticker
        self._options = options
        self._note = note
        self._roles: dict[str, dict[str, int]] = {}
        self._names = [normalize_column_name(name) for name in header or ()]
        self._named_kind = self._kind_in_cells() or kind_from_path(
            path, ticker, is_tardis=set(self._names) >= TARDIS_NAMES
        )

    def plans(self) -> list[ColumnPlan]:
        stated = stated_kind(self._options)
        if stated in _BAR_OR_TRADE:
            return self._bar_or_trade_plans(_BAR_OR_TRADE[stated])
        if stated:
            return self._plans_for_kind(stated)
        if self._header is None:
            return self._plans_without_header()
        usual = self._bar_or_trade_kind()
        if usual == "bars":
            return self._plans_for_candles()
        if usual == "trades":
            return self._plans_for_trades()
        return self._plans_for_other_columns()

    def _kind_in_cells(self) -> str:
        """Return the kind named in the ``kind`` column, which our exports have where two kinds share their columns."""
        values = set(self._sample[self._names.index("kind")]) if "kind" in self._names else set()
        return next((one.kind.name for one in FORMS if values == {one.kind.name}), "")

    def _bar_or_trade_kind(self) -> str:
        try:
            return detect_kind_and_roles(self._header, self._sample, self._ticker, self._options)[0]
        except SettingsError:
            # --columns has a role of another kind, or is invalid. The latter is reported once the kind is chosen.
            return ""

    def _bar_or_trade_plans(self, wanted: str = "") -> list[ColumnPlan]:
        plans = candidate_plans(self._header, self._sample, self._ticker, self._options, self._note)
        fitting = [plan for plan in plans if wanted in ("", plan.kind)]
        if plans and not fitting:
            raise SettingsError(
                f"expected columns of {wanted}, found those of {plans[0].kind}; correct --kind, or pass --columns"
            )
        return fitting

    def _plans_for_kind(self, kind: str) -> list[ColumnPlan]:
        forms = [one for one in FORMS if one.kind.name == kind]
        if forms[0].form.is_candles:
            plans = candidate_plans(self._header, self._sample, self._ticker, self._options, self._note, priced=True)
            if any(plan.kind == "bars" for plan in plans):
                return [replace(plan, form=forms[0]) for plan in plans if plan.kind == "bars"]
            raise SettingsError(f"expected {forms[0].form.noun}, found no columns of candles; pass --columns")
        forms = [one for one in forms if has_stated_roles(one, self._options)] or forms
        return [self._plan(max(forms, key=lambda one: (self._fits_form(one), self._form_match_score(one))))]

    def _plan(self, one: KindForm) -> ColumnPlan:
        return form_plan(one, self._header, self._sample, self._ticker, self._options)

    def _role_positions(self, one: KindForm) -> dict[str, int]:
        if one.form.noun not in self._roles:
            self._roles[one.form.noun] = {}
            with suppress(SettingsError):
                self._roles[one.form.noun] = form_roles(one, self._header, self._sample, self._ticker, self._options)[1]
        return self._roles[one.form.noun]

    def _fits_form(self, one: KindForm) -> bool:
        found = self._role_positions(one)
        has_values = any(role.name in found for role in one.form.roles)
        return has_values and all(role in found for role in one.needed)

    def _form_match_score(self, one: KindForm) -> int:
        """Return how many of the file's columns match a form. A time column with a form-specific name scores two."""
        found = self._role_positions(one)
        has_own_time = "time" in found and not set(one.form.time_aliases.split()).isdisjoint(self._names)
        return sum(role.name in found for role in one.form.roles) + (2 if has_own_time else 0)

    def _has_identifying_column(self, one: KindForm) -> bool:
        return not one.marks.isdisjoint(self._names)

    def _plans_without_header(self) -> list[ColumnPlan]:
        for one in FORMS:
            is_given = (
                bool(self._options.columns) and not self._bar_or_trade_kind() and has_stated_roles(one, self._options)
            )
            is_meant = is_given or (one.kind.name == self._named_kind and not one.form.role_in_open)
            if is_meant and self._fits_form(one):
                return [self._plan(one)]
            if not self._options.columns and self._fits_form(one) and self._plan(one).known_layout.exchange:
                return [self._plan(one)]
        plans = self._bar_or_trade_plans()
        candles = [plan for plan in plans if plan.kind == "bars"]
        if candles and self._are_non_trade_candles(candles[0].positions):
            return self._plans_for_kind(self._named_kind)
        named = next((one for one in FORMS if one.kind.name == self._named_kind and not one.form.is_candles), None)
        if named is None or candles or self._options.layout or self._options.columns:
            return plans
        if self._fits_form(named):
            return [self._plan(named)]
        raise ambiguous_kind_error(
            "a header or a known layout", f"neither, and a name of {named.form.noun}", self._named_kind, TICK.name
        )

    def _plans_for_candles(self) -> list[ColumnPlan]:
        _, roles = detect_kind_and_roles(self._header, self._sample, self._ticker, self._options)
        return (
            self._plans_for_kind(self._named_kind) if self._are_non_trade_candles(roles) else self._bar_or_trade_plans()
        )

    def _are_non_trade_candles(self, roles: dict[str, int]) -> bool:
        """Return whether candles are of the kind in the file's name, such as mark prices, instead of bars of trades."""
        has_volume = any(not self._is_zero_column(roles[role]) for role in ("volume", "quote_volume") if role in roles)
        named = next((one for one in FORMS if one.kind.name == self._named_kind), None)
        if has_volume:
            if named is not None and named.form.is_candles and self._ticker.settle:
                raise ambiguous_kind_error(f"{named.form.noun}, as the name says", "volumes", BARS, self._named_kind)
            return False
        if re.search("premium[-_ ]?index", "/".join(self._path.absolute().parts[-4:]).lower()):
            raise SettingsError(
                "expected prices, found the name of a premium index, for which there is no data kind; pass --kind "
                f"{BARS} if these are the market's bars"
            )
        closes = self._sample[roles["close"]]
        is_hollow = self._is_zero_column(roles["close"]) or closes == self._sample[roles["open"]]
        if named is not None and (named.form.is_candles or (named.form.role_in_open and is_hollow)):
            return True
        if named is not None and named.kind.of_contracts:
            raise ambiguous_kind_error(
                "bars of trades", f"no volume, and a name of {named.form.noun}", self._named_kind, BARS
            )
        in_open = next((one for one in FORMS if one.form.role_in_open), None)
        if (
            in_open is not None
            and closes
            and self._is_zero_column(roles["close"])
            and not self._is_zero_column(roles["open"])
        ):
            raise ambiguous_kind_error(
                "bars of trades", "values only in the column of the open", in_open.kind.name, BARS
            )
        for one in FORMS:
            if one.form.is_candles and (word := self._matching_row_type(one)):
                raise ambiguous_kind_error("bars of trades", f"no volume, and the type {word!r}", one.kind.name, BARS)
        if "volume" in roles and self._sample[roles["volume"]]:
            self._check_zero_volume_candles(roles)
        return False

    def _check_zero_volume_candles(self, roles: dict[str, int]) -> None:
        """Refuse candles with only zero volumes if their other columns show that they are not built from trades."""
        likely = " or ".join(_CANDLE_KINDS)
        if self._ticker.settle and "trades" in roles and not self._is_zero_column(roles["trades"]):
            raise ambiguous_kind_error("bars of trades", "counts of trades but no volume", likely, BARS)
        has_all_volumes = all(self._sample[roles[role]] if role in roles else () for role in _EXCHANGE_VOLUMES)
        if has_all_volumes and self._sample[roles["high"]] != self._sample[roles["low"]]:
            raise ambiguous_kind_error("bars of trades", "prices that move without a volume", likely, BARS)

    def _row_types(self) -> list[set[str]]:
        """Return the distinct values of each column that gives a row's type, such as ``type`` or ``action``."""
        columns = (self._sample[at] for at, name in enumerate(self._names) if name in _TYPE_COLUMNS)
        return [set(map(plain_name, cells)) for cells in columns if cells]

    def _matching_row_type(self, one: KindForm) -> str:
        """Return a value of a type column that suggests the form, or empty text.

        Except for book levels, all rows must have such a value, because a file of trades may include liquidations.
        """
        words = set(one.form.words.split())
        for values in self._row_types():
            if values <= words or (one.form.is_levels and values & words):
                return min(values & words)
        return ""

    def _is_zero_column(self, position: int) -> bool:
        return all(map(_ZERO.fullmatch, self._sample[position]))

    def _plans_for_trades(self) -> list[ColumnPlan]:
        """Return the plans for a file with a time, a price and an amount, which may be trades or another kind."""
        _, roles = detect_kind_and_roles(self._header, self._sample, self._ticker, self._options)
        has_ids = "id" in roles and bool(self._sample[roles["id"]])
        taken = {self._names[roles[role]] for role in ("price", "amount")}
        for one in FORMS:
            is_named = one.kind.name == self._named_kind
            if not (is_named or self._has_identifying_column(one)):
                continue
            found = self._role_positions(one)
            is_alike = found.get("price") == roles["price"]
            if is_alike and self._fits_form(one):
                return [self._plan(one)]
            if marks := [name for name in self._names if name in one.marks and (is_alike or name in taken)]:
                column = (self._header or ())[self._names.index(marks[0])]
                raise ambiguous_kind_error("trades", f"the column {column!r:.40}", one.kind.name, TICK.name)
            if (
                is_named
                and not has_ids
                and "trades" not in self._path.name.lower()
                and (is_alike or self._fits_form(one))
            ):
                raise ambiguous_kind_error(
                    "trades", f"no trade ids, and a name of {one.form.noun}", one.kind.name, TICK.name
                )
        for one in FORMS:
            # Ignore the type column if there are trade ids, because feeds of trades begin with a snapshot too.
            if not (has_ids or "exchange_trade_id" in roles or one.form.is_candles) and (
                word := self._matching_row_type(one)
            ):
                raise ambiguous_kind_error("trades", f"no trade ids, and the type {word!r}", one.kind.name, TICK.name)
        if any(pair <= values for values in self._row_types() for pair in _ORDER_ACTIONS):
            raise ambiguous_kind_error("trades", "orders that enter and leave a book", BOOK.name, TICK.name)
        if not has_ids and self._are_book_levels(roles):
            raise ambiguous_kind_error("trades", "bids and asks that rest side by side", BOOK.name, TICK.name)
        return self._bar_or_trade_plans()

    def _are_book_levels(self, roles: dict[str, int]) -> bool:
        """Return whether the rows are book levels instead of trades.

        The words "bid" and "ask" do not decide it, because some trade files label a taker's purchase as a bid. In those
        files, bids have higher prices than asks, and no amount is zero.
        """
        side = next((roles[role] for role in SIDES if role in roles), None)
        if side is None and "type" in self._names:
            side = self._names.index("type")
        sides = [] if side is None else [cell.lower() for cell in self._sample[side]]
        has_book_words = set(sides) <= {*_BIDS, *_ASKS} and set(sides) != {"b"}
        if not sides or not (has_book_words or set(sides) == {"buy", "sell"}):
            return False
        times, prices, amounts = (self._sample[roles[role]] for role in ("time", "price", "amount"))
        if has_book_words and (any(map(_ZERO.fullmatch, amounts)) or (len(sides) >= 5 and len(set(times)) == 1)):
            return True
        moments: defaultdict[str, tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
        with suppress(ValueError):
            for time, word, price in zip(times, sides, prices, strict=True):
                moments[time][word in (*_ASKS, "sell")].append(float(price.replace(",", ".")))
        resting = [(bids, asks) for bids, asks in moments.values() if bids and asks and max(bids) < min(asks)]
        if not has_book_words:
            # Require several distinct prices a side, because trades with the maker's side also have buys below sells.
            resting = [both for both in resting if all(map(_are_distinct_price_levels, both))]
        return 2 * len(resting) > len(moments) > 0

    def _plans_for_other_columns(self) -> list[ColumnPlan]:
        is_export = {"timens", "number"} <= set(self._names)
        forms = [one for one in FORMS if not one.form.is_candles and has_stated_roles(one, self._options)]
        shown = [one for one in forms if self._has_identifying_column(one) or one.kind.name == self._named_kind]
        is_given = bool(self._options.columns) and not has_stated_roles(None, self._options)
        fitting = [one for one in (forms if is_export or is_given else shown) if self._fits_form(one)]
        if fitting:
            # A matching file name weighs more than one matching column.
            scores = [
                self._form_match_score(one)
                + 1.5 * (one.kind.name == self._named_kind)
                + 0.25 * self._has_identifying_column(one)
                for one in fitting
            ]
            best = [one for one, score in zip(fitting, scores, strict=True) if score == max(scores)]
            if best[0].kind != best[-1].kind:
                raise ambiguous_kind_error(
                    "columns of one kind", listed(self._header or ()), best[0].kind.name, best[-1].kind.name
                )
            return [self._plan(best[0])]
        marked = [one for one in (forms if is_given else shown) if is_given or self._has_identifying_column(one)]
        return [self._plan(max(marked, key=self._form_match_score))] if marked else self._bar_or_trade_plans()
