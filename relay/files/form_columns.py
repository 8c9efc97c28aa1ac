"""Finds the role of each column for the kinds other than bars and trades."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from relay.errors import SettingsError
from relay.files.columns import (
    ColumnPlan,
    Sample,
    check_one_market,
    extra_column_error,
    listed,
    named_layout,
    parse_roles,
    roles_by_name,
)
from relay.files.contracts import TARDIS_NAMES
from relay.files.forms import TIME_ALIASES, KindForm, plain_name
from relay.files.layouts import ALIASES, LAYOUTS, Layout, normalize_column_name
from relay.files.options import ReadOptions
from relay.model.tickers import Ticker

__all__ = ["form_plan", "form_roles", "has_stated_roles"]

_SHARED_ROLES = ("time", "clock", "symbol")
_MARKET_NAMES = ("contract", "contracts", "coin")
_CANDLE = {"open", "high", "low", "close"}


def has_stated_roles(one: KindForm | None, options: ReadOptions) -> bool:
    """Return whether a form has every role that ``--columns`` names. The form None means bars or trades."""
    known = {name: (name, *names) for name, names in ALIASES.items() if one is None or name in _SHARED_ROLES}
    known |= {} if one is None else one.aliases
    names = {plain_name(name) for role, aliases in known.items() for name in (role, *aliases)}
    return {plain_name(item.partition("=")[0]) for item in options.columns.split(",")} <= names | {""}


def form_plan(
    one: KindForm, header: Sequence[str] | None, sample: Sample, ticker: Ticker, options: ReadOptions
) -> ColumnPlan:
    """Return the column plan for reading a file in the given form.

    Raises:
        SettingsError: a column is lacking, or there are two of one name.
    """
    layout, positions = form_roles(one, header, sample, ticker, options)
    names = _column_names(header, sample)
    own = [role.name for role in one.form.roles]
    lacking = [role for role in one.needed if role not in positions]
    if lacking or positions.keys().isdisjoint(own):
        example = (lacking or own)[0]
        raise SettingsError(
            f"expected columns of {one.form.noun} ({', '.join(one.needed if lacking else own)}), found "
            f"{listed(names)}, and none for {', '.join(lacking) or 'a value'}. Name them with --columns, such as "
            f"--columns {example}=NAME, or pass --kind if the file does not hold the kind {one.kind.name}"
        )
    given = _parse_form_roles(one, options.columns, names)
    for role, at in positions.items():
        if role not in given and names[at] and names.count(names[at]) > 1:
            raise SettingsError(f"expected one column {names[at]!r}, found several; pass --columns {role}=POSITION")
    if names[-1] == "\0" and sample[-1] and layout.name != "given":
        raise extra_column_error(names)
    plan = ColumnPlan(
        layout.name,
        one.kind.name,
        positions,
        frozenset(given),
        form=one,
        is_export="number" in positions,
        zone=layout.zone,
    )
    if "symbol" not in given:
        check_one_market(plan, names, sample, one.form.noun)
    return plan


def form_roles(
    one: KindForm, header: Sequence[str] | None, sample: Sample, ticker: Ticker, options: ReadOptions
) -> tuple[Layout, dict[str, int]]:
    """Return the layout, and the position of each role that a file has."""
    names = _column_names(header, sample)
    given = _parse_form_roles(one, options.columns, names)
    layout = Layout("given", "")
    roles: dict[str, int | None] = {}
    if not options.columns or "=" in options.columns:
        layout = _choose_layout(one, header, len(names), ticker, options)
        if header is not None and (not layout.roles or "=" in layout.roles):
            roles = _roles_from_header(one, header, sample, ticker, given)
        if layout.roles:
            roles |= _parse_form_roles(one, layout.roles, names)
    return layout, {role: at for role, at in (roles | given).items() if at is not None}


def _column_names(header: Sequence[str] | None, sample: Sample) -> Sequence[str]:
    return header or [f"column {at + 1}" for at in range(len(sample))]


def _parse_form_roles(one: KindForm, text: str, names: Sequence[str]) -> dict[str, int | None]:
    return parse_roles(text, names, role_of=partial(_parse_role_name, one)) if text else {}


def _parse_role_name(one: KindForm, name: str) -> str:
    aliases = {role: ALIASES[role] for role in _SHARED_ROLES} | one.aliases
    role = (
        name
        if name in aliases
        else next((r for r, known in aliases.items() if normalize_column_name(name) in known), None)
    )
    if role is None:
        raise SettingsError(f"expected a role in --columns out of {listed(list(aliases))}, got {name!r}")
    return role


def _choose_layout(
    one: KindForm, header: Sequence[str] | None, width: int, ticker: Ticker, options: ReadOptions
) -> Layout:
    if options.layout:
        layout = named_layout(options.layout)
        if layout.kind != one.kind.name:
            raise SettingsError(f"expected a layout of the kind {one.kind.name}, got {layout.name}")
        return layout
    normal = set(map(normalize_column_name, header or ()))
    for layout in LAYOUTS:
        if layout.kind != one.kind.name or not layout.suits(ticker):
            continue
        if "=" in layout.roles:
            is_fitting = all(
                normalize_column_name(pair.partition("=")[2]) in normal for pair in layout.roles.split(",")
            )
        else:
            is_fitting = header is None and layout.roles.count(",") + 1 == width
        if is_fitting:
            return layout
    return Layout(f"tardis-{one.kind.storage.table}" if normal >= TARDIS_NAMES else "header", "")


def _roles_from_header(
    one: KindForm, header: Sequence[str], sample: Sample, ticker: Ticker, given: dict[str, int | None]
) -> dict[str, int | None]:
    free = {
        normalize_column_name(name): at for at, name in reversed(list(enumerate(header))) if at not in given.values()
    }
    roles: dict[str, int | None] = {}
    for role, aliases in one.aliases.items():
        roles[role] = next((free[name] for name in aliases if name in free), None)
    in_open = one.form.role_in_open
    if in_open and roles[in_open] is None and free.keys() >= _CANDLE:
        roles[in_open] = free["open"]
    # Read the column "number" only from our own exports, which number rows as the table does. Read "exchange" only from
    # Tardis files, whose venue names we know.
    if "timens" not in free:
        roles["number"] = None
    if not free.keys() >= TARDIS_NAMES:
        roles["exchange"] = None
    shared = {role: at for role, at in given.items() if role in _SHARED_ROLES}
    has_usual_time = any(name in free for name in ALIASES["time"])
    for name in (*one.form.time_aliases.split(), *(() if has_usual_time else TIME_ALIASES)):
        if name in free:
            shared.setdefault("time", free[name])
    usual = roles_by_name(header, sample, ticker, shared)
    for at in (free[name] for name in _MARKET_NAMES if name in free):
        # Accept the column as the symbol only if it has letters, since it may instead hold a number of contracts.
        if sample[at] and all(any(map(str.isalpha, cell)) for cell in sample[at]):
            usual.setdefault("symbol", at)
    if one.kind.may_be_undated and "time" not in shared and usual["time"] in (None, roles["received"]):
        usual["time"] = roles.pop("received")
    taken = set(roles.values())
    return {role: usual.get(role) for role in _SHARED_ROLES if role in shared or usual.get(role) not in taken} | roles
