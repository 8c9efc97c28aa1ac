"""The options of ``relay import --raw``."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from relay.access.redaction import escape_control_codes
from relay.errors import PeerError, SettingsError
from relay.model.kinds.registry import KINDS, TICK, kind_word
from relay.model.ranges import Range
from relay.model.tickers import typed_ticker
from relay.model.time_arguments import parse_bounds_ns

if TYPE_CHECKING:
    from relay.tables import TableSettings
    from spark_jobs.imports.request import ImportRequest

__all__ = ["RawOptions", "run_raw"]


class RawOptions(NamedTuple):
    """The options of ``--raw``, not yet parsed."""

    raw: str | None
    start: str | None
    end: str | None
    output: Path | None
    raw_folder: Path | None
    correct: Sequence[str] = ()
    last: str | None = None

    def check(self, files: Sequence[Path], of_files: Mapping[str, object]) -> None:
        """Refuse a mix of these options with files and their options."""
        if self.raw is not None:
            if given := [name for name, value in {"FILE": files, **of_files}.items() if value]:
                raise click.UsageError(f"--raw names the market and reads no file; leave {', '.join(given)} out")
        elif not files:
            raise click.UsageError("Missing argument 'FILE...'.")
        elif self.start or self.end or self.output:
            raise click.UsageError("--start, --end and --output are for --raw")
        elif self.last:
            raise click.UsageError("--last is for --raw")
        elif self.correct:
            raise click.UsageError("--correct is for --raw")


def run_raw(
    options: RawOptions,
    request: ImportRequest,
    data: Path | None,
    config: Path | None,
    *,
    is_fill: bool,
    is_dry_run: bool,
    as_json: bool,
) -> None:
    """Import the raw messages, or write them as a capture."""
    from spark_jobs.imports.raw import RawRequest, import_raw, save_capture
    from spark_jobs.runtime.data_folder import resolve_data_option
    from spark_jobs.upkeep.deletion.cli import finish_deletions

    if is_fill + request.replace + (options.output is not None) != 1:
        raise click.UsageError("--raw needs one of --fill, --replace and --output")
    if options.output is not None and is_dry_run:
        raise click.UsageError("--output stores nothing in the tables; leave --dry-run out")
    folder = options.raw_folder or resolve_data_option(data) / "ingestor" / "raw"
    unmatched: list[str] = []

    def warn_of_unmatched(correction: str) -> None:
        unmatched.append(f"a correction has matched no raw message: {correction}; check its names, kind and segment")
        # It is printed at once, because it may explain an error that follows.
        _warn(unmatched[-1])

    try:
        ticker = typed_ticker(options.raw or "")
        corrections = _parse_corrections(options.correct, ticker, warn_of_unmatched)
        within = _parse_time_range(options)
        raw = RawRequest(folder, ticker, within, _validated_raw_kind(request), corrections, warn_of_unmatched)
        if options.output is not None:
            messages = save_capture(raw, _tables_if_any(data, config), options.output).messages
            counts = ", ".join(f"{count:,} {kind} messages" for kind, count in messages.items())
            summary = {"path": str(options.output), "messages": messages}
            click.echo(json.dumps(summary) if as_json else f"wrote {options.output} (gzip): {counts}")
            return
        tables = _load_table_settings(data, config)
        if not is_dry_run:
            finish_deletions(tables)
        outcome = import_raw(raw, tables, is_fill=is_fill, is_dry_run=is_dry_run)
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error
    for warning in outcome.warnings:
        _warn(warning)
    outcome.warnings.extend(unmatched)
    click.echo(json.dumps(outcome.as_json()) if as_json else escape_control_codes("\n".join(outcome.lines())))


def _warn(text: str) -> None:
    click.echo(escape_control_codes(f"warning: {text}"), err=True)


def _parse_corrections(texts: Sequence[str], ticker: str, on_unmatched: Callable[[str], None]) -> list[str] | None:
    from relay.config.corrections import parse_correction

    if not texts:
        return None
    try:
        corrections = [parse_correction(one) for text in texts for one in text.split(",") if one != "none"]
    except ValueError as error:
        raise SettingsError(f"--correct: {error}") from error
    exchange = ticker.rpartition(".")[2]
    if corrections and all(one.exchange != exchange for one in corrections):
        raise SettingsError(f"expected a correction of {exchange} in --correct, got one of {corrections[0].exchange}")
    for one in corrections:
        if one.subject == "address":
            on_unmatched(one.public_text)
    return [str(one) for one in corrections if one.subject != "address"]


def _parse_time_range(options: RawOptions) -> Range:
    now_ns = time.time_ns()
    start_ns, end_ns = parse_bounds_ns(options.start, options.end, options.last, now_ns=now_ns, prefix="--")
    if start_ns is None:
        raise click.UsageError("--raw needs --start and --end, or --last")
    end_ns = end_ns or now_ns
    if end_ns <= start_ns:
        raise SettingsError(f"expected --start before --end, got {options.start} and {options.end or 'now'}")
    return Range(start_ns, end_ns)


def _validated_raw_kind(request: ImportRequest) -> str:
    from relay.files.detection import stated_kind
    from spark_jobs.imports.request import format_cli_flags

    unused = [name for name in request.given() if name != "kind"]
    unused += [name for name, value in request.capture._asdict().items() if value is not None]
    if unused:
        raise SettingsError(
            f"expected options that apply to raw messages, got {format_cli_flags(unused)}; leave that out"
        )
    kind = stated_kind(request.options)
    kind = TICK.name if kind == "trades" else kind
    live = [name for name, one in KINDS.items() if not one.no_feed]
    if kind and kind not in live:
        raise SettingsError(f"expected a kind with a live feed ({', '.join(map(kind_word, live))}), got {kind}")
    return kind


def _load_table_settings(data: Path | None, config: Path | None) -> TableSettings:
    from relay.config import load_settings
    from spark_jobs.imports.target import target_tables
    from spark_jobs.runtime.data_folder import platform_config_path
    from spark_jobs.runtime.settings import JobSettings

    settings = load_settings(JobSettings, config_file=config or platform_config_path(data, is_batch=True))
    return target_tables(settings, config)


def _tables_if_any(data: Path | None, config: Path | None) -> TableSettings | None:
    """Return the tables' settings, or None: an ingestor's host may have no tables, and a capture needs none."""
    try:
        return _load_table_settings(data, config)
    except SettingsError:
        if data is not None or config is not None:
            raise
        return None
