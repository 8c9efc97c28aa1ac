"""The formats of ``relay export`` that hold everything of one market for a backtester."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click

from relay.errors import PeerError, SettingsError, StorageError
from relay.model.kinds.registry import kind_name, kind_word
from relay.model.ranges import Range, describe, intersect, subtract, union
from relay.model.scaled import plain_text
from relay.model.tickers import Ticker, parse_ticker
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market
from relay_client.cli.options import note_simulation
from relay_client.client import Client
from relay_client.common.arguments import checked_ticker
from relay_client.common.files import STANDARD_OUTPUT
from relay_client.common.flow import run
from relay_client.common.times import parse_range, parse_time_ns
from relay_client.export.events import Events, Instrument
from relay_client.export.hftbacktest import write_arrays
from relay_client.export.nautilus import instrument_id, write_catalog
from relay_client.market_flows import has_simulated_rows
from relay_client.stored.books.flows import open_book_rows
from relay_client.stored.inventory import read_series
from relay_client.values.completeness import Completeness

__all__ = ["BacktestExport"]

_KINDS = {"nautilus": ("book", "quote", "tick", "funding"), "hftbacktest": ("book", "tick")}
_Missing = Mapping[str, Sequence[Range]]


class BacktestExport:
    """Exports one market for a backtester. ``kinds`` is the text of ``--kind``; ``span`` has the range options."""

    def __init__(
        self,
        client: Client,
        tickers: Sequence[str],
        *,
        form: str,
        kinds: str | None,
        span: Mapping[str, Any],
        timeout: int | None,
        grade: str = "received",
    ) -> None:
        if len(tickers) > 1 or {"*", "|"}.intersection(tickers[0]):
            raise SettingsError(f"expected one ticker for {form}, got {' '.join(tickers):.80}; export each by itself")
        self._client = client
        self._form = form
        self._timeout = timeout
        self._grade = grade
        self._unknown_quotes: Sequence[Range] = ()
        self._ticker = checked_ticker(tickers[0])
        self._kinds = _select_data_kinds(form, parse_ticker(self._ticker), kinds)
        self._span = self._resolve_export_range(span)

    def write(self, output: Path, *, strict: bool) -> bool:
        """Write the folder and print a report. With ``strict`` and missing data, write nothing and return False."""
        if output == STANDARD_OUTPUT or output.is_file():
            raise SettingsError(f"expected a folder for {self._form}, got {output}; name one with --output")
        try:
            output.mkdir(parents=True, exist_ok=True)
            with TemporaryDirectory(prefix=".unfinished-", dir=output) as scratch:
                events = Events(Path(scratch))
                missing = {kind: self._read(kind, events) for kind in self._kinds}
                if not events.counts.total():
                    raise self._no_rows_error()
                self._print_summary(events, missing)
                if strict and any(missing.values()):
                    self._print_note(f"nothing is written; {self._strict_advice(missing)}")
                    return False
                files = Path(scratch, "files")
                self._write_files(events, missing, files)
                _move_export_to_output(files, output)
        except OSError as error:
            raise StorageError(f"cannot write {output}: {error}") from error
        note_simulation(self._client, [self._ticker])
        return True

    def _resolve_export_range(self, given: Mapping[str, Any]) -> Range:
        """Return the range to export. Without a start, use the stored range of the first data kind that has rows."""
        if given["start"] or given["last"]:
            return Range(*parse_range(**given, unit=None, now_ns=time.time_ns()))
        for kind in self._kinds:
            listing = read_series(self._client._context, self._ticker, kind=kind, timeout_s=self._timeout)
            for stored in run(listing, self._timeout):
                # Exclude the timestamps of a feed's first and last row, which are never proved complete.
                whole = stored.span if kind == "funding" else stored.inner
                end_ns = parse_time_ns(given["end"], what="end") if given["end"] else whole.end_ns
                if whole.start_ns < end_ns:
                    return Range(whole.start_ns, end_ns)
        raise self._no_rows_error()

    def _no_rows_error(self) -> PeerError:
        return PeerError(
            f"expected stored rows of {self._ticker}, found none in the range; `relay data list` shows what is stored",
            code=ErrorCode.INVALID_RANGE,
        )

    def _read(self, kind: str, events: Events) -> Sequence[Range]:
        """Read the stored rows of a data kind into ``events``, and return the time ranges that are missing."""
        span = self._span
        within: dict[str, Any] = {"start": span.start_ns, "end": span.end_ns, "unit": "ns", "timeout": self._timeout}
        if kind == "funding":
            rates = self._client.records(self._ticker, kind=kind, **within, grade=self._grade)
            self._warn_of_lower_grades(kind, rates.completeness)
            events.add(kind, rates.to_arrow().to_batches())
            return rates.missing
        batches = self._client.batches(
            f"{self._ticker}|{kind}", **within, clock="exchange" if kind == "quote" else None, grade=self._grade
        )
        self._warn_of_lower_grades(kind, batches.completeness)
        if kind == "book":
            _, read = run(open_book_rows(self._client._context, self._ticker, span, self._timeout), self._timeout)
            events.add_book(read, span)
        else:
            events.add(kind, batches)
        if kind == "quote":
            stored = batches
            if batches.completeness is not None and batches.completeness.below_grade_ranges:
                # An import takes the catalog's unknown time for holes, which time below the grade is not.
                stored = self._client.batches(batches.topic, **within, clock="exchange")
            self._unknown_quotes = union([*stored.missing, *intersect(span, events.left_out_quote_time)])
            return union([*batches.missing, *self._unknown_quotes])
        return batches.missing

    def _warn_of_lower_grades(self, kind: str, report: Completeness | None) -> None:
        if report is not None and report.grade_warning:
            click.echo(f"warning about {kind_word(kind)}: {report.grade_warning}", err=True)

    def _print_summary(self, events: Events, missing: _Missing) -> None:
        for kind, ranges in missing.items():
            parts = [f"{self._ticker}|{kind}: {events.counts[kind]} rows"]
            if ranges:
                parts.append(f"missing {describe(ranges)}")
            if count := events.left_out[kind]:
                parts.append(f"{count} without a price or an amount are left out")
            if count := events.without_receipt[kind]:
                parts.append(f"{count} messages have no time of receipt, and arrive after {events.delay_ns / 1e6:g} ms")
            click.echo("; ".join(parts), err=True)
        if events.without_side and self._form == "hftbacktest":
            self._print_note(f"{events.without_side} trades have no side, and fill no order in hftbacktest")
        if events.shift_ns:
            cause = "a time of receipt is not after its exchange time, which a wrong clock or an estimate can cause"
            self._print_note(f"{cause}, so {events.shift_ns / 1e6:g} ms are added to all times of receipt")

    def _strict_advice(self, missing: _Missing) -> str:
        """Return advice with the options for the longest complete range, omitting kinds that are missing throughout."""
        kinds = [kind for kind, ranges in missing.items() if subtract(self._span, ranges)]
        complete = subtract(self._span, (one for kind in kinds for one in missing[kind]))
        if not kinds or not complete:
            return "no part of the range is complete; choose another, fewer kinds with --kind, or no --strict"
        longest = max(complete, key=lambda one: one.end_ns - one.start_ns)
        options = f"--start {format_ns(longest.start_ns)} --end {format_ns(longest.end_ns)}"
        if kinds != self._kinds:
            options += f" --kind {','.join(map(kind_word, kinds))}"
        return f"leave out --strict, or take the longest complete range with {options}"

    def _write_files(self, events: Events, missing: _Missing, folder: Path) -> None:
        is_simulated = run(has_simulated_rows(self._client._context, self._ticker, self._timeout))
        instrument = self._instrument(events, self._listing(is_simulated=is_simulated))
        folder.mkdir()
        if self._form == "nautilus":
            name = instrument_id(instrument)
            write_catalog(events, instrument, folder, missing_quotes=self._unknown_quotes)
        else:
            name = "market"
            write_arrays(events, folder)
        facts = {
            "ticker": self._ticker,
            "start_ns": self._span.start_ns,
            "end_ns": self._span.end_ns,
            "tick_size": float(instrument.price_step),
            "lot_size": float(instrument.amount_step),
            "contract_size": float(instrument.unit.size),
            "is_inverse": instrument.unit.is_inverse,
            "is_simulated": is_simulated,
            "shift_ns": events.shift_ns,
            "trades_without_side": events.without_side,
            "missing": {kind: [[one.start_ns, one.end_ns] for one in ranges] for kind, ranges in missing.items()},
        }
        (folder / f"{name}.json").write_text(json.dumps(facts, indent=2) + "\n")

    def _listing(self, *, is_simulated: bool) -> Market:
        """Return the stored listing; an empty one if there is none, or it is simulated and the rows are real."""
        if self._client.probe().simulates(self._ticker) and not is_simulated:
            return Market()
        read = self._client._context.read(lambda tables: tables.markets(ticker=self._ticker), timeout_s=self._timeout)
        markets, _ = run(read)
        return markets[0] if markets else Market()

    def _instrument(self, events: Events, market: Market) -> Instrument:
        unit = self._client.amount_unit(self._ticker, timeout=self._timeout)
        if unit is None:
            raise SettingsError(
                f"expected the contract size of {self._ticker}, but no market list states it; serve its exchange, or "
                "export it as tardis"
            )
        steps = {}
        for what, listed in (("price", market.price_increment), ("amount", market.amount_increment)):
            steps[what] = events.step(what, listed)
            if float(steps[what]) != float(listed or 0):
                self._print_note(
                    f"the {what} step {plain_text(steps[what])} is taken from the rows; {listed or 'none'} is listed"
                )
        ticker = parse_ticker(self._ticker)
        return Instrument(ticker, market.native_symbol, unit, steps["price"], steps["amount"], market.expires_at)

    def _print_note(self, text: str) -> None:
        click.echo(f"{self._ticker}: {text}", err=True)


def _select_data_kinds(form: str, ticker: Ticker, given: str | None) -> list[str]:
    is_perpetual = ticker.settle is not None and ticker.settle == ticker.settle_asset
    possible = [kind for kind in _KINDS[form] if kind != "funding" or is_perpetual]
    wanted = {kind_name(word.strip()) for word in given.split(",")} if given else set(possible)
    if not wanted.issubset(possible):
        words = ", ".join(map(kind_word, possible))
        raise SettingsError(f"expected some of {words} for {form}, got {given}; export others as parquet or csv")
    return [kind for kind in possible if kind in wanted]


def _move_export_to_output(files: Path, output: Path) -> None:
    """Move the finished export into ``output``. Refuse if it has an earlier one, which a backtest would mix in."""
    sources = [*files.glob("data/*/*"), *files.glob("*.npz"), *files.glob("*.json")]
    targets = {source: output / source.relative_to(files) for source in sources}
    for target in targets.values():
        if target.exists():
            raise SettingsError(f"expected no earlier export, found {target}; remove it, or name another folder")
    for source, target in targets.items():
        target.parent.mkdir(parents=True, exist_ok=True)
        source.rename(target)
