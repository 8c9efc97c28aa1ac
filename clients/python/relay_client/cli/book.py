"""``relay book``: a market's order book, now or at a stored moment."""

from __future__ import annotations

import json
from itertools import zip_longest
from typing import TYPE_CHECKING, Any

import click

from relay.model.books.levels import LEVELS_MAX
from relay.model.contracts import is_contract
from relay.model.scaled import plain_text
from relay.model.times import format_ns
from relay_client.cli.options import connection_options, json_option, note_simulation, open_client
from relay_client.values.book import Book
from relay_client.values.feed_events import BookUnavailable

if TYPE_CHECKING:
    from rich.console import RenderableType

    from relay_client.client import Client

__all__ = ["command"]


@click.command("book")
@click.argument("ticker")
@click.option("--at", help="An exchange time, ISO 8601 with Z or an offset. [default: now]")
@click.option("--depth", type=click.IntRange(1, LEVELS_MAX), default=10, show_default=True, help="Levels of each side.")
@click.option("--follow", is_flag=True, help="Keep showing the live book, until Ctrl-C.")
@click.option("--fetch", is_flag=True, help="With --at: if that book is not stored, fetch it from the archive.")
@json_option
@connection_options
def command(
    ticker: str,
    at: str | None,
    depth: int,
    timeout: int | None,
    *,
    follow: bool,
    fetch: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Show the order book of TICKER.

    \b
    relay book BTC/USDT.BINANCE --follow
    relay book BTC/USD.KRAKEN --at 2026-03-01T12:00Z --depth 25

    \b
    Exit codes: 0 done, 2 wrong arguments, 3 unknown ticker or no book at that time, 4 try again.
    """
    from relay.observability.console import table_console

    if follow and at is not None:
        raise click.UsageError("--follow shows the live book; leave out --at")
    if fetch and at is None:
        raise click.UsageError("--fetch gets a past book; pass --at")
    with open_client(**options) as client:
        if follow:
            _print_live_books(client, ticker, depth, timeout, as_json=as_json)
            return
        book = client.book(ticker, at=at, depth=depth, timeout=timeout, fetch=fetch)
        if at is None:
            note_simulation(client)
    click.echo(json.dumps(book.as_dict())) if as_json else table_console().print(_render_book(book))


def _print_live_books(client: Client, ticker: str, depth: int, timeout: int | None, *, as_json: bool) -> None:
    from relay.observability.console import live_display

    with client.books(ticker, depth=depth, timeout=timeout) as books:
        note_simulation(client)
        items = (item for item in books.items() if isinstance(item, Book | BookUnavailable))
        if as_json:
            for item in items:
                shown = (
                    item.as_dict() if isinstance(item, Book) else {"ticker": item.ticker, "unavailable": item.reason}
                )
                click.echo(json.dumps(shown))
            return
        with live_display() as show:
            for item in items:
                show(_render_book(item))


def _render_book(book: Book | BookUnavailable) -> RenderableType:
    from rich import box
    from rich.table import Column, Table
    from rich.text import Text

    if isinstance(book, BookUnavailable):
        return Text(f"{book.ticker}: unavailable: {book.reason}")
    columns = (Column(name, justify="right") for name in ("bid amount", "bid", "ask", "ask amount"))
    spread = "" if book.spread is None else f", spread {plain_text(book.spread)}"
    table = Table(
        *columns, title=f"{book.ticker} at {format_ns(book.time_ns)}{spread}", box=box.SIMPLE_HEAD, min_width=72
    )
    notes = []
    if is_contract(book.ticker) and book.amount_unit is not None:
        notes.append(f"amounts in units of {book.amount_unit}")
    if not book.is_complete:
        notes.append("incomplete: the best prices have left the range of the exchange's snapshot")
    table.caption = "; ".join(notes) or None
    for bid, ask in zip_longest(book.bids, book.asks):
        numbers = (*(reversed(bid) if bid else (None, None)), *(ask or (None, None)))
        table.add_row(*("" if number is None else format(number, "f") for number in numbers))
    return table
