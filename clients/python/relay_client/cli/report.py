"""``relay report``: how complete the stored ticks of a day are, as text, JSON, or an HTML page."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import Any

import click

from relay.errors import PeerError, SettingsError
from relay.model.grades import Grade
from relay.model.periods import DAY_NS, format_period
from relay.model.ranges import Range
from relay.model.times import format_ns, parse_iso_ns
from relay_client.checks.api import Disagreement
from relay_client.cli.options import connection_options, grade_option, json_option, open_client
from relay_client.cli.output import ranges_json
from relay_client.market_flows import collect_unknown_ticker
from relay_client.values.completeness import Completeness

__all__ = ["command"]

EXIT_LOST = 5
_SHOWN_MAX = 20


@click.command("report")
@click.argument("tickers", metavar="TICKER...", nargs=-1, required=True)
@click.option("--day", metavar="DATE", help="UTC day, such as 2026-01-31. [default: today]")
@click.option("--html", "html_file", type=click.Path(path_type=Path, dir_okay=False), help="Write a page to FILE.")
@json_option
@click.option("--strict", is_flag=True, help=f"Exit with {EXIT_LOST} when anything was lost.")
@grade_option
@connection_options
def command(
    tickers: tuple[str, ...],
    day: str | None,
    html_file: Path | None,
    timeout: int | None,
    *,
    as_json: bool,
    strict: bool,
    grade: str = "received",
    **options: Any,
) -> None:
    """Report how complete the stored ticks of TICKER are on a day.

    Lists missing times and trade ids, gaps with their causes, and bars from ticks that disagree with the exchange's
    candles.

    \b
    relay report BTC/USDT.BINANCE --day 2026-01-31
    relay report BTC/USDT.BINANCE ETH/USDT.BINANCE --html report.html

    \b
    Exit codes: 0 done; 2 wrong arguments; 3 refused (unknown ticker); 4 try again;
    5 with --strict when time or ids are missing, stored time is below --grade, or nothing is recorded.

    Today is measured until now. --strict accepts the time before a ticker's first recording, and the last 30 s.
    """
    span = _parse_day_range(day, now_ns=time.time_ns())
    with open_client(**options) as client:
        asked: dict[str, Any] = {"start": span.start_ns, "end": span.end_ns, "unit": "ns", "timeout": timeout}
        found = []
        unknown = dict[str, PeerError]()
        for name in client.tickers(tickers, kind="tick", timeout=timeout):
            with collect_unknown_ticker(name, unknown):
                report = client.completeness(name, **asked, grade=grade)
                found.append((report, client.checks.disagreements(name, **asked)))
    if found:
        _output_reports(found, span, html_file, as_json=as_json)
    if errors := list(unknown.values()):
        raise PeerError("; ".join(map(str, errors)), code=errors[0].code)
    if strict and not all(report.is_lossless and not report.below_grade_ranges for report, _ in found):
        raise SystemExit(EXIT_LOST)


def _output_reports(
    found: Sequence[tuple[Completeness, Sequence[Disagreement]]], span: Range, html_file: Path | None, *, as_json: bool
) -> None:
    if html_file is not None:
        _write(html_file, _render_html_page(found, span))
    if as_json:
        click.echo(json.dumps([_as_json(report, bars) for report, bars in found]))
    elif html_file is None:
        for report, bars in found:
            click.echo(_format_text_report(report, bars, span))


def _parse_day_range(day: str | None, *, now_ns: int) -> Range:
    start_ns = now_ns // DAY_NS * DAY_NS
    if day is not None:
        if len(day) != len("2026-01-31"):
            raise SettingsError(f"expected a day such as 2026-01-31, got {day!r}")
        start_ns = parse_iso_ns(day)
        if start_ns > now_ns:
            raise SettingsError(f"expected a day that has begun, at most {format_ns(now_ns)[:10]}, got {day}")
    return Range(start_ns, start_ns + DAY_NS)


def _write(path: Path, page: str) -> None:
    try:
        path.write_text(page, encoding="utf-8")
    except OSError as error:
        raise SettingsError(f"cannot write {path}: {error}; choose another file") from error


def _format_percent(parts_per_million: int) -> str:
    return f"{parts_per_million // 10_000}.{parts_per_million % 10_000:04} %"


def _rows(report: Completeness) -> list[tuple[str, str]]:
    ids = "none in the imported files" if report.first is None else f"{report.first} to {report.last}"
    covered = "time covered" if report.least_grade is Grade.RECEIVED else f"at least {report.least_grade}"
    shares = [(covered, _format_percent(report.covered_parts_per_million)), ("grades", str(report.grades))]
    if report.evidence == "connection":
        return [("evidence", "an unbroken connection"), ("stored", str(report.stored)), *shares]
    return [
        ("ids", ids if report.stored else "nothing stored"),
        ("expected", str(report.expected)),
        ("stored", str(report.stored)),
        ("missing", str(report.missing_count)),
        *shares,
    ]


def _detail_lines(report: Completeness, bars: Sequence[Disagreement]) -> list[str]:
    lines = [f"missing ids {m.first} to {m.last} ({m.count}): {m.cause}" for m in report.missing]
    if report.grade_warning:
        lines.append(report.grade_warning)
    received = report.at_least(Grade.RECEIVED)
    for part in received.missing_ranges:
        if part in report.lost_ranges:
            lines.append(f"missing {part}")
        elif part.end_ns < report.span.end_ns or not (report.stored or received.covered_ns):
            lines.append(f"not recorded before {format_ns(part.end_ns - 1)}")
        else:
            lines.append(f"not stored yet from {format_ns(part.start_ns)}")
    for gap in report.gaps:
        if gap.is_before_all:
            continue
        end = format_ns(gap.to_ns) if gap.to_ns else "now"
        ids = f"ids {gap.first if gap.first is not None else '?'} to {gap.last if gap.last is not None else '?'}"
        line = f"gap {gap.state} {gap.cause}: {format_ns(gap.from_ns)} to {end}"
        lines.append(f"{line}, {ids}" if report.evidence == "ids" else line)
    for bar in bars:
        values = "; ".join(f"{name} {made:f} from ticks, {kept:f} fetched" for name, (made, kept) in bar.values.items())
        lines.append(f"bar {format_period(bar.period_seconds)} {bar.start:%Y-%m-%dT%H:%M:%SZ} disagrees: {values}")
    return lines


def _range_text(report: Completeness, day: Range) -> str:
    """Return the report's time range as text, marked with "(now)" if the day is not over."""
    now = " (now)" if report.span.end_ns < day.end_ns else ""
    return f"{format_ns(report.span.start_ns)} to {format_ns(report.span.end_ns)}{now}"


def _format_text_report(report: Completeness, bars: Sequence[Disagreement], day: Range) -> str:
    lines = [f"{report.ticker}  {_range_text(report, day)}"]
    lines += [f"  {name:<14}{value}" for name, value in _rows(report)]
    details = _detail_lines(report, bars)
    lines += [f"  {line}" for line in details[:_SHOWN_MAX]]
    if len(details) > _SHOWN_MAX:
        lines.append(f"  … and {len(details) - _SHOWN_MAX} more (--json lists all)")
    return "\n".join(lines)


def _as_json(report: Completeness, bars: Sequence[Disagreement]) -> dict[str, object]:
    return {
        "ticker": report.ticker,
        "start_ns": report.span.start_ns,
        "end_ns": report.span.end_ns,
        "first_id": report.first,
        "last_id": report.last,
        "expected": report.expected,
        "stored": report.stored,
        "missing": [{"first": m.first, "last": m.last, "cause": m.cause} for m in report.missing],
        "gaps": [
            {
                "state": g.state,
                "cause": g.cause,
                "first": g.first,
                "last": g.last,
                "from_ns": g.from_ns,
                "to_ns": g.to_ns or None,
            }
            for g in report.gaps
        ],
        "disagreements": [
            {
                "period_seconds": bar.period_seconds,
                "start": f"{bar.start:%Y-%m-%dT%H:%M:%SZ}",
                "from_ticks": {name: f"{made:f}" for name, (made, _) in bar.values.items()},
                "fetched": {name: f"{kept:f}" for name, (_, kept) in bar.values.items()},
            }
            for bar in bars
        ],
        "covered_ns": report.covered_ns,
        "missing_ranges": [{"start": format_ns(r.start_ns), "end": format_ns(r.end_ns)} for r in report.missing_ranges],
        "is_complete": report.is_complete,
        "is_lossless": report.is_lossless,
        "grades": report.grades.shares(),
        "below_grade_ranges": ranges_json(report.below_grade_ranges),
    }


def _render_html_page(reports: Sequence[tuple[Completeness, Sequence[Disagreement]]], span: Range) -> str:
    """Return a self-contained page without scripts."""
    sections = "".join(_render_html_section(report, bars, span) for report, bars in reports)
    title = f"Stored ticks, {format_ns(span.start_ns)[:10]}"
    style = (
        "body{font:15px/1.5 system-ui,sans-serif;margin:2rem;max-width:60rem}table{border-collapse:collapse}"
        "th{text-align:left;padding-right:1.5rem;font-weight:normal;color:#666}.bar{height:10px;background:#e66;"
        "width:100%}.bar div{height:10px;background:#393}li{font-family:monospace}"
    )
    return (
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{escape(title)}</title>'
        f"<style>{style}</style><h1>{escape(title)}</h1>{sections}</html>\n"
    )


def _render_html_section(report: Completeness, bars: Sequence[Disagreement], day: Range) -> str:
    rows = "".join(f"<tr><th>{escape(name)}</th><td>{escape(value)}</td></tr>" for name, value in _rows(report))
    details = "".join(f"<li>{escape(line)}</li>" for line in _detail_lines(report, bars))
    share = _format_percent(report.covered_parts_per_million).replace(" ", "")
    return (
        f"<h2>{escape(report.ticker)}</h2><p>{escape(_range_text(report, day))}</p><table>{rows}</table>"
        f'<div class="bar"><div style="width:{share}"></div></div><ul>{details}</ul>'
    )
