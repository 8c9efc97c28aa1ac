"""Finds the role of each column: from the user's options, the header, or the layout that the first rows fit."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from relay.errors import SettingsError
from relay.files.cells.day_numbers import is_day_number
from relay.files.forms import KindForm
from relay.files.layouts import ALIASES, LAYOUTS, REQUIRED, ROLES, SIDES, TAKER_FLAGS, Layout, normalize_column_name
from relay.files.options import ReadOptions
from relay.model.exchanges import facts_of
from relay.model.tickers import Ticker

__all__ = [
    "ColumnPlan",
    "Sample",
    "candidate_plans",
    "check_one_market",
    "detect_kind_and_roles",
    "extra_column_error",
    "listed",
    "named_layout",
    "parse_roles",
    "roles_by_name",
]

_CLOCK = re.compile(r"\d\d?:\d\d.*|\d{1,6}|0[.,]\d+")
_LIKE_A_TIME = re.compile(r"\d{8,}.*|\w+[-/. ]\w+[-/., ]+\d.*")
_SIDE_WORDS = frozenset({"buy", "sell", "b", "s", "bid", "ask", "buyer", "seller", "true", "false", "1", "-1"})
_NOT_A_SIDE = frozenset({"isbestmatch", "bestmatch", "ignore", "backfill"})
_AMOUNTS = frozenset({"amount", "size", "qty", "quantity", "volume", "vol", "homenotional"})
"""Ambiguous column names: the base amount in some sources, the turnover or a number of contracts in others."""
_MARKET_PARTS = frozenset(
    {"exchange", "venue", "asset", "coin", "base", "quote", "currency", "currencypair", "contract"}
)
_DELAY_SECONDS_MAX = 300
_EXPORT_ONLY_ROLES = ("received_ns", "backfill", "sequence")
_EXPORT_HEADERS = ({"ticker", "tradenumber", "timens", "receivedns"}, {"ticker", "periodseconds", "start", "isfinal"})
_NON_PRICE_ROLES = frozenset(
    {"volume", "quote_volume", "buy_volume", "sell_volume", "buy_quote_volume", "trades", "vwap"}
)
_Roles = dict[str, int | None]
"""Position by role; None for a role that the user has turned off."""
Sample = Sequence[Sequence[str]]
"""The first values of each column that are not missing."""


@dataclass(frozen=True, slots=True)
class ColumnPlan:
    """One way to read a file: ``kind`` is ``bars``, ``trades`` or the name of another data kind.

    Attributes:
        stated: the roles that the user has given a column or turned off.
        form: the file form, for data kinds other than bars and trades. Candles of such a kind are read as ``bars``.
        is_export: the file has the columns of our own export, so its values are as they were stored.
        zone: the time zone of times that have none, if the layout defines it.
    """

    layout: str
    kind: str
    positions: dict[str, int]
    stated: frozenset[str] = frozenset()
    form: KindForm | None = None
    is_export: bool = False
    zone: str = ""

    @property
    def known_layout(self) -> Layout:
        """The layout's row in ``LAYOUTS``; one without any property if the columns were found by their names."""
        return next((one for one in LAYOUTS if one.name == self.layout), Layout(self.layout, ""))

    @property
    def data_kind(self) -> str:
        """What the file holds: ``bars``, ``trades`` or the name of another kind."""
        return self.kind if self.form is None else self.form.kind.name


def candidate_plans(
    header: Sequence[str] | None,
    sample: Sample,
    ticker: Ticker,
    options: ReadOptions,
    note: Callable[[str], None],
    *,
    priced: bool = False,
) -> list[ColumnPlan]:
    """Return the ways to read bars or trades. There are several only without a header; the values then decide.

    Args:
        priced: read only the prices of candles, without volumes and trade counts.
    """
    names = header or [f"column {at + 1}" for at in range(len(sample))]
    given = parse_roles(options.columns, names) if options.columns else {}
    if priced:
        given |= dict.fromkeys(_NON_PRICE_ROLES)
    plans = _build_column_plans(header, names, sample, ticker, options, given, note)
    is_export = any(set(map(normalize_column_name, names)) >= own for own in _EXPORT_HEADERS)
    return [replace(plan, stated=frozenset(given), is_export=is_export) for plan in plans]


def detect_kind_and_roles(
    header: Sequence[str] | None, sample: Sample, ticker: Ticker, options: ReadOptions
) -> tuple[str, dict[str, int]]:
    """Return whether the columns are those of ``bars``, of ``trades`` or of neither, and their positions by role."""
    names = header or [f"column {at + 1}" for at in range(len(sample))]
    roles = parse_roles(options.columns, names) if options.columns else {}
    layout = named_layout(options.layout) if options.layout else None
    if layout is not None:
        roles = parse_roles(layout.roles, names, layout.optional) | roles
    if header is not None and (not options.columns or "=" in options.columns):
        roles = roles_by_name(header, sample, ticker, roles)
    if roles.get("open") is None and "volume" in roles:
        roles = {"amount": roles["volume"]} | roles
    return _kind_from_roles(roles), {role: at for role, at in roles.items() if at is not None}


def _build_column_plans(
    header: Sequence[str] | None,
    names: Sequence[str],
    sample: Sample,
    ticker: Ticker,
    options: ReadOptions,
    given: _Roles,
    note: Callable[[str], None],
) -> list[ColumnPlan]:
    layout = named_layout(options.layout) if options.layout else None
    if options.columns and "=" not in options.columns:
        return [_build_column_plan("given", given, names)]
    if layout is not None and "=" not in layout.roles:
        return [
            _build_column_plan(
                layout.name, _merge_roles(parse_roles(layout.roles, names, layout.optional), given), names
            )
        ]
    if header is None:
        plans = [
            _build_column_plan(name, _merge_roles(roles, given), names)
            for name, roles in _matching_layouts(names, sample, ticker)
        ]
        is_whole = _kind_from_roles(given) == "trades" or (
            _kind_from_roles(given) and given.keys() & {"volume", "quote_volume"}
        )
        return [_build_column_plan("given", given, names)] if is_whole else plans
    layout = layout or _layout_from_header(header, sample, ticker, given, note)
    if layout is not None:
        given = {r: at for r, at in parse_roles(layout.roles, names).items() if at not in given.values()} | given
    roles = roles_by_name(header, sample, ticker, given)
    plan = _build_column_plan(layout.name if layout else "header", roles, names)
    _check_unambiguous(plan, header, sample, given)
    return [plan]


def _merge_roles(roles: _Roles, given: _Roles) -> _Roles:
    """Merge the user's roles into a layout's. The layout's volume is dropped if the user reassigns its column."""
    return {role: at for role, at in roles.items() if role != "volume" or at not in given.values()} | given


def named_layout(name: str) -> Layout:
    """Return the layout that ``--layout`` names."""
    for layout in LAYOUTS:
        if layout.name == name.lower():
            return layout
    raise SettingsError(f"expected --layout out of {', '.join(layout.name for layout in LAYOUTS)}, got {name!r}")


def parse_roles(
    text: str, names: Sequence[str], optional: int = 0, *, role_of: Callable[[str], str] | None = None
) -> _Roles:
    """Parse ``--columns`` or a layout into the position of each role.

    ``role_of`` resolves role names for data kinds other than bars and trades.
    """
    items = [item.strip() for item in text.split(",")]
    roles: _Roles
    if "=" in text:
        pairs = (item.partition("=") for item in items)
        roles = {role.strip().lower(): _column_position(name.strip(), names) for role, _, name in pairs}
    elif len(items) - optional <= len(names) <= len(items):
        roles = {role.lower(): at for at, role in enumerate(items[: len(names)])}
    else:
        raise SettingsError(f"expected {len(items)} columns ({text}), found {len(names)}; write - for one to ignore")
    roles = {(role_of or _parse_role_name)(role): at for role, at in roles.items() if role not in ("-", "")}
    return dict.fromkeys(SIDES) | roles if role_of is None and roles.keys() & SIDES.keys() else roles


def _parse_role_name(name: str) -> str:
    role = (
        name
        if name in ALIASES
        else next((r for r, known in ALIASES.items() if normalize_column_name(name) in known), None)
    )
    if role is None:
        raise SettingsError(f"expected a role in --columns out of {', '.join(ALIASES)}, got {name!r}")
    return role


def _column_position(name: str, names: Sequence[str]) -> int | None:
    if name.lower() in ("none", ""):
        return None
    for key in (str, normalize_column_name):
        if key(name) in (known := [key(one) for one in names]):
            return known.index(key(name))
    if name.isdecimal() and 1 <= int(name) <= len(names):
        return int(name) - 1
    raise SettingsError(f"expected a column named {name!r}, found {listed(names)}")


def _matching_layouts(names: Sequence[str], sample: Sample, ticker: Ticker) -> list[tuple[str, _Roles]]:
    """Return the layouts of the file's width, ignoring pandas' row numbers and a trailing separator."""
    skip = int(len(sample[0]) > 1 and list(sample[0]) == [str(n) for n in range(len(sample[0]))])
    found: dict[str, _Roles] = {}
    for start, end in dict.fromkeys([(0, len(names)), (skip, len(names) - (not sample[-1]))]):
        for layout in (one for one in LAYOUTS if one.suits(ticker)):
            width = layout.roles.count(",") + 1
            if not layout.kind and "=" not in layout.roles and width - layout.optional <= end - start <= width:
                roles = {
                    r: at + start
                    for r, at in parse_roles(layout.roles, names[start:end], width).items()
                    if at is not None
                }
                digits = {len(re.split("[.,]", cell)[0]) for cell in sample[roles["time"]]}
                if not layout.time_digits or digits <= set(layout.time_digits):
                    found.setdefault(layout.name, dict(roles))
    return list(found.items())


def _layout_from_header(
    header: Sequence[str], sample: Sample, ticker: Ticker, given: _Roles, note: Callable[[str], None]
) -> Layout | None:
    normal = [normalize_column_name(name) for name in header]

    def has(name: str) -> bool:
        return name in header if len(name) == 1 else normalize_column_name(name) in normal

    named = (one for one in LAYOUTS if not one.kind and "=" in one.roles and one.suits(ticker))
    layouts = (one for one in named if all(map(has, re.findall(r"=(\w+)", one.roles))))
    layout = next(layouts, None)
    if layout is None or "maker_side" not in layout.roles or given.keys() & SIDES.keys():
        return layout
    if facts_of(ticker.exchange).has_maker_sides or "productid" in normal:
        note("side is read as the maker's, as Coinbase sends it; pass --columns side=side if it is the taker's")
        return layout
    if any(":" in cell for cell in sample[normal.index("time")]):
        raise SettingsError(
            "expected to know whose side the column side is, found the columns of Coinbase, which sends the maker's; "
            "pass --layout coinbase-trades, or --columns side=side if it is the taker's"
        )
    return None


def roles_by_name(header: Sequence[str], sample: Sample, ticker: Ticker, given: _Roles) -> _Roles:
    """Return the position of each bar or trade role, found by the column names in the header."""
    free = {
        normalize_column_name(name): at for at, name in reversed(list(enumerate(header))) if at not in given.values()
    }
    clocks = {at for at in free.values() if sample[at] and all(map(_CLOCK.fullmatch, sample[at]))}
    dates = [free[name] for name in ("date", "datum", "day", *ALIASES["time"]) if name in free]
    if "time" not in given and all(at in clocks for at in dates):
        # Spreadsheet day numbers look like times of day. If the file has no other date, read the first as its date.
        clocks -= set([at for at in dates if all(map(is_day_number, sample[at]))][:1])
    base = normalize_column_name(ticker.base)
    quote = normalize_column_name(ticker.quote)
    assets = {"volume": base, "amount": base, "quote_volume": quote, "quote_amount": quote}
    assets |= dict.fromkeys(("price", "open", "high", "low", "close"), quote)
    roles: _Roles = {}
    for role, usual in ALIASES.items():
        stems = ALIASES[role.removeprefix("quote_")] if role in assets else ()
        with_unit = [name for stem in stems for name in (stem + assets[role], assets[role] + stem)]
        found = [free[name] for name in (*with_unit, *usual) if name in free]
        if role in ("time", "clock"):
            found = [at for at in found if (at in clocks) == (role == "clock")]
        if role == "is_final":
            # Require boolean values, because some files use these column names for a time or a number.
            found = [at for at in found if at == free.get("isfinal") or _are_flags(sample[at])]
        if role in _EXPORT_ONLY_ROLES and not free.keys() >= _EXPORT_HEADERS[0]:
            found = []
        if role == "received_us":
            # Check the values, because in an unknown layout local_timestamp may mean the time in a local zone.
            times = () if (time := roles.get("time")) is None else sample[time]
            found = [at for at in found if at == free.get("receipttimestamp") or _are_receipt_times(sample[at], times)]
        if role == "is_taker" and "side" not in free and given.get("side") is None:
            # Use an is_taker column only together with a column named "side". A name such as taker_side already says
            # whose side it is.
            found = []
        if role in ("is_block", "is_taker"):
            found = [at for at in found if not sample[at] or _are_flags(sample[at])]
        if found:
            roles[role] = found[0]
    # If no column has a usual name for the time, try the index or first column: pandas leaves its index unnamed, and
    # other programs put the time first under any name.
    others = (
        at for at in (free.get("indexlevel0"), 0) if at is not None and not re.search("close|end", header[at].lower())
    )
    timelike = (at for at in others if sample[at] and all(map(_LIKE_A_TIME.fullmatch, sample[at])))
    roles.setdefault("time", next((at for at in timelike if at != roles.get("id")), free.get("time")))
    # Accept a time of day under any name, because dates alone would put every row at midnight.
    roles.setdefault("clock", min((at for at in clocks if ":" in sample[at][0]), default=None))
    if {"open", "high", "low", "price"} <= roles.keys():
        roles.setdefault("close", roles["price"])
    roles |= given
    time = roles["time"]
    if (
        time is None
        or time == roles.get("clock")
        or any(re.search(r"^\d{5}[.,]\d*[1-9]|\d{9}|:(?!00)|[1-9]\d?:", c) for c in sample[time])
    ):
        roles["clock"] = given.get("clock")
    return roles


def _are_receipt_times(cells: Sequence[str], times: Sequence[str]) -> bool:
    """Return whether a column holds times of receipt: epoch times too close to the row's time to be a zone offset."""
    if not (cells and times and re.fullmatch(r"\d{16}|\d{19}", cells[0]) and re.match(r"\d{10}", times[0])):
        return False
    return abs(int(cells[0][:10]) - int(times[0][:10])) < _DELAY_SECONDS_MAX


def _are_flags(cells: Sequence[str]) -> bool:
    true, false = SIDES["taker_buy"]
    return bool(cells) and all(cell.strip().lower() in (*true, *false) for cell in cells)


def _kind_from_roles(roles: _Roles) -> str:
    return next((kind for kind, needed in REQUIRED.items() if all(roles.get(role) is not None for role in needed)), "")


def _missing_roles(roles: _Roles) -> str:
    kind = "bars" if any(roles.get(role) is not None for role in REQUIRED["bars"][1:]) else "trades"
    return ", ".join(role for role in REQUIRED[kind] if roles.get(role) is None)


def _build_column_plan(layout: str, roles: _Roles, names: Sequence[str]) -> ColumnPlan:
    if roles.get("open") is None and "volume" in roles:
        roles = {"amount": roles["volume"]} | roles
    kind = _kind_from_roles(roles)
    if not kind or (kind == "trades" and all(roles.get(role) is not None for role in ("open", "high", "low"))):
        raise SettingsError(
            "expected columns of candles (time, open, high, low, close, volume) or of trades (time, price, amount); "
            f"found {listed(names)}, and none for {_missing_roles(roles)}. "
            "Name them with --columns, such as --columns time=Day,close=Price; for other data, pass --kind"
        )
    positions = {role: at for role, at in roles.items() if at is not None and role in ROLES[kind]}
    for extra in [role for role in SIDES if role in positions][1:]:
        del positions[extra]
    flags = [role for role in TAKER_FLAGS if role in positions]
    unused = flags[:-1] if "side" in positions else flags
    for extra in unused:
        del positions[extra]
    return ColumnPlan(layout, kind, positions)


def _check_unambiguous(plan: ColumnPlan, header: Sequence[str], sample: Sample, given: _Roles) -> None:
    unused = {at: normalize_column_name(name) for at, name in enumerate(header) if at not in plan.positions.values()}
    if header[-1] == "\0" and sample[-1]:
        raise extra_column_error(header)
    for role, at in plan.positions.items():
        if role not in given and header[at] and header.count(header[at]) > 1:
            raise SettingsError(f"expected one column {header[at]!r}, found several; pass --columns {role}=POSITION")
    if plan.kind == "bars" and not (plan.positions.keys() | given.keys()) & {"volume", "quote_volume"} and unused:
        raise SettingsError(
            f"expected a column of volumes, found only {listed([header[at] for at in unused])}; "
            "pass --columns volume=NAME, or --columns volume=none for bars without a volume"
        )
    if "volume" in plan.positions and "volume" not in given:
        chosen = header[plan.positions["volume"]]
        alternatives = [header[at] for at, name in unused.items() if re.fullmatch(r"vol(ume)?[a-z]{3,4}|amount", name)]
        alternatives = [name for name in alternatives if not re.search("ma$|avg|mean|std|diff", name.lower())]
        if alternatives and normalize_column_name(chosen) in ("volume", "vol"):
            raise SettingsError(
                f"expected one volume in the base asset, found {chosen!r} and {alternatives[0]!r}; "
                "pass --columns volume=NAME"
            )
    if plan.kind == "trades":
        _check_trades(plan, header, sample, given, unused)


def _check_trades(
    plan: ColumnPlan, header: Sequence[str], sample: Sample, given: _Roles, unused: dict[int, str]
) -> None:
    amount = plan.positions["amount"]
    may_be_other_unit = not given.keys() & {"amount", "volume"} and normalize_column_name(header[amount]) in _AMOUNTS
    for at, name in unused.items():
        if (
            may_be_other_unit
            and name in _AMOUNTS
            and sample[at]
            and _without_trailing_zeros(sample[at]) != _without_trailing_zeros(sample[amount])
        ):
            raise SettingsError(
                f"expected one amount in the base asset, found {header[amount]!r} and {header[at]!r}; "
                "pass --columns amount=NAME"
            )
    if "symbol" not in given:
        check_one_market(plan, header, sample, "trades")
    if not (plan.positions.keys() | given.keys()) & SIDES.keys():
        for at, name in unused.items():
            values = {cell.lower() for cell in sample[at]}
            if name not in _NOT_A_SIDE and (
                re.search("side|[mt]aker$", name) or (values - {"1"} and values <= _SIDE_WORDS)
            ):
                raise SettingsError(
                    f"expected a known column for the side, found {header[at]!r}; pass --columns ROLE={header[at]} "
                    f"with a role out of {', '.join(SIDES)}, or --columns side=none"
                )


def extra_column_error(header: Sequence[str]) -> SettingsError:
    """Return the error for a file whose rows have one cell more than its header has names."""
    return SettingsError(
        f"expected {len(header) - 1} columns as in the header, but row 1 has {len(header)}; pass the roles of all "
        "columns in order, such as --columns time,-,price,amount"
    )


def check_one_market(plan: ColumnPlan, header: Sequence[str], sample: Sample, noun: str) -> None:
    """Refuse a file in which an unused column shows more markets than the symbol column does."""
    for at, name in enumerate(header):
        is_part = at not in plan.positions.values() and normalize_column_name(name) in _MARKET_PARTS
        if is_part and len(set(sample[at])) > len(set(_sampled_symbols(plan, sample))):
            raise SettingsError(
                f"expected {noun} of one market, found {listed(sorted(set(sample[at])))} in {name!r}; "
                f"pass --columns symbol={name} and choose one with --symbol"
            )


def _sampled_symbols(plan: ColumnPlan, sample: Sample) -> Sequence[str]:
    return (sample[plan.positions["symbol"]] if "symbol" in plan.positions else ()) or [""]


def _without_trailing_zeros(cells: Sequence[str]) -> list[str]:
    """Strip trailing decimal zeros, so that 2 and 2.0 compare equal."""
    return [cell.rstrip("0").rstrip(".") if "." in cell else cell for cell in cells]


def listed(names: Sequence[str]) -> str:
    """Join column names or cell values for an error message, truncated and escaped."""
    return ", ".join(repr(name[:40])[1:-1] for name in names[:30])
