"""``relay watch``: live ticks in the terminal, as JSON lines, or into a Parquet file."""

from __future__ import annotations

import json
import math
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.errors import SettingsError
from relay.model.kinds.book.value import BookUpdate, Level
from relay.model.kinds.kind import Record
from relay.model.scaled import plain_text
from relay.model.times import format_ns
from relay_client.cli.options import connection_options, json_option, note_simulation, open_client
from relay_client.cli.watch.event_text import event_text
from relay_client.cli.watch.silence_text import SilentTopicReporter
from relay_client.common.frames import Tabular
from relay_client.values.bar import Bar
from relay_client.values.book import Book
from relay_client.values.tick import Tick

if TYPE_CHECKING:
    from relay_client.cli.watch.tick_file import TickFile
    from relay_client.cli.watch.view import WatchView
    from relay_client.live.subscription import Subscription

__all__ = ["command"]

_POLL_S = 0.1
_LEVELS_SHOWN = 3
_BAR_NUMBERS = ("open", "high", "low", "close", "volume")


@click.command("watch")
@click.argument("tickers", nargs=-1)
@click.option("--topics", multiple=True, metavar="TOPIC,…", help="Further topics, such as BTC/USDT.BINANCE|ohlc:60.")
@click.option("--start", metavar="TIME", help="First show the ticks since this time: ISO 8601 with Z or an offset.")
@click.option("--strict", is_flag=True, help="Show ticks in trade id order, waiting for missing ones.")
@click.option("--count", type=click.IntRange(1), help="Stop after N ticks or bars.")
@click.option("--seconds", type=click.IntRange(1, 31_536_000), help="Stop after S seconds.")
@click.option("--output", type=click.Path(path_type=Path, dir_okay=False), help="Write the ticks to FILE.parquet.")
@json_option
@connection_options
def command(
    tickers: tuple[str, ...],
    topics: tuple[str, ...],
    start: str | None,
    count: int | None,
    seconds: int | None,
    output: Path | None,
    timeout: int | None,
    *,
    strict: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Watch the live trades of TICKERS: a table in a terminal, and one line per tick in a pipe or with --json.

    \b
    relay watch BTC/USDT.BINANCE ETH/USDT.BINANCE
    relay watch BTC/USDT.BINANCE --json --count 1000
    relay watch BTC/USDT.BINANCE --output ticks.parquet --seconds 3600

    \b
    Losses, gaps and states are reported on standard error. Ctrl-C stops it and completes the output file.
    Exit codes: 0 done, 2 wrong arguments, 3 refused (unknown ticker), 4 try again, 130 Ctrl-C.
    """
    asked = [*tickers, *(topic for text in topics for topic in text.split(",") if topic)]
    if not asked:
        raise click.UsageError("expected at least one TICKER or --topics, got none")
    if output is not None and output.suffix != ".parquet":
        raise SettingsError(f"expected a file name that ends in .parquet, got {output.name!r}")
    with (
        open_client(**options) as client,
        client.subscribe(asked, start=start, order="strict" if strict else "arrival", timeout=timeout) as subscription,
        _open_tick_file(output) as file,
        _open_view(subscription, is_shown=not as_json and sys.stdout.isatty()) as view,
    ):
        note_simulation(client)
        is_reported = as_json or (view is None and file is None)
        items = _with_silence_notices(
            _poll_items(subscription, count, seconds), SilentTopicReporter(subscription.topics), view
        )
        _output_items(items, subscription, view, file, is_reported=is_reported, as_json=as_json)


def _poll_items(subscription: Subscription, count: int | None, seconds: int | None) -> Iterator[Any]:
    """Yield items until ``count``, ``seconds`` or the subscription's end. Yield None when a poll times out."""
    end = None if seconds is None else time.monotonic() + seconds
    found = 0
    while (count is None or found < count) and (end is None or time.monotonic() < end):
        item = subscription.next(timeout=_POLL_S)
        if item is None and subscription.is_closed:
            return
        found += item is not None
        yield item


def _with_silence_notices(items: Iterator[Any], silence: SilentTopicReporter, view: WatchView | None) -> Iterator[Any]:
    """Pass items on, and report topics that stay silent."""
    began = time.monotonic()
    for item in items:
        silence.on_item(item)
        for text in silence.messages(time.monotonic() - began):
            if view is not None:
                view.report(text)
            else:
                click.echo(text, err=True)
        yield item
    for text in silence.messages(math.inf):
        click.echo(text, err=True)


def _output_items(
    items: Iterator[Any],
    subscription: Subscription,
    view: WatchView | None,
    file: TickFile | None,
    *,
    is_reported: bool,
    as_json: bool,
) -> None:
    for item in items:
        if item is not None and file is not None and isinstance(item, Tick):
            file.append(item)
        if item is not None and is_reported:
            click.echo(json.dumps(_as_json(item)) if as_json else _as_text(item))
        events = subscription.events()
        if view is not None:
            view.update(item, events)
            continue
        for text in filter(None, map(event_text, events)):
            click.echo(text, err=True)
    counted = ", ".join(f"{name} {number}" for name, number in subscription.counters().items() if number)
    click.echo(counted or "nothing received", err=True)


@contextmanager
def _open_view(subscription: Subscription, *, is_shown: bool) -> Iterator[WatchView | None]:
    if not is_shown:
        yield None
        return
    from relay_client.cli.watch.view import WatchView

    with WatchView(subscription) as view:
        yield view


def _open_tick_file(path: Path | None) -> Any:
    if path is None:
        return nullcontext(None)
    from relay_client.cli.watch.tick_file import TickFile

    return TickFile(path)


def _as_json(item: Any) -> dict[str, object]:
    """Return a tick or bar for machines: numbers as exact decimal text."""
    if isinstance(item, Tick):
        return {
            "ticker": item.ticker,
            "trade_id": item.trade_id,
            "time": format_ns(item.time_ns),
            "price": item.price_text,
            "amount": item.amount_text,
            "taker_buy": item.taker_buy,
            "received_at": format_ns(item.received_ns) if item.received_ns else None,
            "backfill": item.backfill,
            "origin": str(item.origin),
        }
    if isinstance(item, Bar):
        numbers = {name: "" if (value := getattr(item, name)) is None else plain_text(value) for name in _BAR_NUMBERS}
        head = {"ticker": item.ticker, "period_seconds": item.period_seconds, "start": item.start.isoformat()}
        return {**head, **numbers, "trades": item.trades, "is_final": item.is_final, "revision": item.revision}
    if isinstance(item, Record):
        values: dict[str, Any] = {name: _to_json_value(v) for name, v in item.as_dict().items()}
        return {"kind": item.kind.name, "time": format_ns(values.pop("time_ns")), **values}
    if isinstance(item, Book):
        return {"kind": "depth", **item.as_dict()}
    return {name: str(getattr(item, name)) for name in item.__slots__}


def _to_json_value(value: object) -> object:
    if isinstance(value, list | tuple):
        return list(map(_to_json_value, value))
    return plain_text(value) if isinstance(value, Decimal) else value


def _as_text(item: Any) -> str:
    if isinstance(item, Tick):
        side = "buy " if item.taker_buy else "sell"
        how = "" if str(item.origin) == "live" and not item.backfill else f"  {item.origin}"
        return f"{format_ns(item.time_ns)}  {item.ticker}  {side} {item.amount_text} at {item.price_text}{how}"
    if isinstance(item, Bar):
        numbers = "  ".join(f"{name} {plain_text(getattr(item, name))}" for name in _BAR_NUMBERS)
        state = f"final, revision {item.revision}" if item.is_final else "running"
        period = f"{item.period_seconds} s"
        return f"{item.start:%Y-%m-%dT%H:%M:%SZ}  {item.ticker}  {period}  {numbers}  {state}"
    if isinstance(item, Record):
        values = _as_json(item)
        if isinstance(item, BookUpdate):
            values["bids"] = _levels_text(item.bids)
            values["asks"] = _levels_text(item.asks)
        head = "  ".join(str(values.pop(name)) for name in ("time", "ticker", "kind"))
        return "  ".join([head, *(f"{name} {value}" for name, value in values.items())])
    return repr(item) if isinstance(item, Tabular) else str(item)


def _levels_text(levels: list[Level]) -> str:
    """Return the first few levels as text. A snapshot has thousands, which only ``--json`` prints."""
    shown = [f"{plain_text(level.price)} x {plain_text(level.amount)}" for level in levels[:_LEVELS_SHOWN]]
    if len(levels) > _LEVELS_SHOWN:
        shown.append(f"{len(levels) - _LEVELS_SHOWN:,} more")
    return ", ".join(shown) or "none"
