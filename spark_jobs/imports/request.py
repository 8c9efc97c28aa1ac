"""The arguments of ``relay import``, and which of them apply to which files."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path

from relay.errors import SettingsError
from relay.files.captures import CaptureOptions
from relay.files.columns import ColumnPlan
from relay.files.options import ReadOptions
from relay.model.tickers import Ticker

__all__ = ["ImportRequest", "applicable_options", "check_options", "file_name", "format_cli_flags"]

_TABLE_OPTIONS = {"timezone", "layout", "columns", "symbol", "date_order", "decimal", "kind", "skip_bad_rows"}
_CANDLE_OPTIONS = {"period", "bar_time", "skip_off_grid"}


@dataclass(frozen=True, slots=True)
class ImportRequest:
    """The arguments of ``relay import``. Captures have no ``ticker``.

    Attributes:
        is_own: the files are this installation's raw messages, so importing them does not stop a ticker's simulation.
    """

    paths: Sequence[Path]
    ticker: Ticker | None
    options: ReadOptions = field(default_factory=ReadOptions)
    replace: bool = False
    complete: bool = False
    skip_off_grid: bool = False
    skip_bad_rows: bool = False
    capture: CaptureOptions = field(default_factory=CaptureOptions)
    is_own: bool = False
    accept_doubts: bool = False

    def given(self) -> list[str]:
        """Return the names of the file-reading options that the user has set."""
        flags = [
            name for name in ("complete", "skip_off_grid", "skip_bad_rows", "accept_doubts") if getattr(self, name)
        ]
        return [one.name for one in fields(self.options) if getattr(self.options, one.name)] + flags


def file_name(path: Path) -> str:
    """Return the file name that is stored with imported rows."""
    return path.name.encode(errors="replace").decode()


def format_cli_flags(names: Sequence[str]) -> str:
    """Return option names as comma-separated command-line flags, such as ``--bar-time``."""
    return ", ".join("--" + name.replace("_", "-") for name in names)


def applicable_options(plan: ColumnPlan, container: str) -> set[str]:
    """Return the options that have an effect on a file."""
    names = {*_TABLE_OPTIONS, "accept_doubts"}
    if "workbook" in container.lower():
        names.add("sheet")
    if plan.kind == "bars":
        names |= _CANDLE_OPTIONS
    if plan.kind == "trades":
        names.add("buy")
    if plan.positions.keys() & {"rate", "funding_rate"}:
        names.add("rate_unit")
    if plan.form is None:
        names |= {"volume_unit", "complete"}
    elif plan.form.kind.no_feed or (plan.form.form.silence_ns and not plan.is_export):
        names.add("complete")
    return names


def check_options(request: ImportRequest, effective: set[str], what: str, *, was_ignored: bool) -> list[str]:
    """Reject options that have no effect. If release 0.3.0 ignored them for such files, return a warning instead.

    Raises:
        SettingsError: an option has no effect, and release 0.3.0 did not ignore it.
    """
    unused = [name for name in request.given() if name not in effective]
    if not unused:
        return []
    if was_ignored and "kind" not in request.given():
        return [f"ignored {format_cli_flags(unused)}, which has no effect on {what}"]
    raise SettingsError(f"expected options that apply to {what}, got {format_cli_flags(unused)}; leave that out")
