"""Real traffic gives the books of an independent rebuild, and a dropped update is noticed at the next one."""

import gzip
import json
import random
import re
from collections import Counter, defaultdict
from collections.abc import Callable
from decimal import Decimal
from typing import NamedTuple

import pytest

from relay.files.captures import CaptureOptions, read_captures
from relay.model.books.levels import PriceLevels
from relay.model.scaled import from_scaled
from relay.protocol.v1.book_pb2 import BookUpdate

DROPS = 5


class Recording(NamedTuple):
    """A file of ``width/``.

    Attributes:
        update: matches the lines with book updates, if those are numbered.
        rebuild: for a file that ``expected.json`` lacks, returns the bids and asks of each final book, best first,
            given the file's lines. It must not use the adapter.
    """

    name: str
    update: bytes = b""
    rebuild: Callable | None = None


def received(lines):
    return [json.loads(line.partition(b": ")[2], parse_float=Decimal) for line in lines if line[:1].isdigit()]


def upbit_books(lines):
    last = {one["cd"]: one["obu"] for one in received(lines) if one["ty"] == "orderbook"}
    for units in last.values():
        yield [[(one[f"{side}p"], one[f"{side}s"]) for one in units if one[f"{side}p"]] for side in "ba"]


def bitstamp_books(lines):
    updates = [one for one in received(lines) if one["event"] == "data"]
    for symbol, text in re.findall(r"/order_book/(\w+) -> [\d.]+: (.*)", b"\n".join(lines).decode()):
        snapshot = json.loads(text)
        own = [one["data"] for one in updates if one["channel"] == f"diff_order_book_{symbol}"]
        steps = [snapshot, *(one for one in own if int(one["microtimestamp"]) > int(snapshot["microtimestamp"]))]
        book = []
        for side in ("bids", "asks"):
            levels = {Decimal(price): Decimal(amount) for step in steps for price, amount in step[side]}
            book.append(sorted((one for one in levels.items() if one[1]), reverse=side == "bids"))
        yield book


RECORDINGS = [
    Recording("binance-coinm-2021.gz", b"depthUpdate"),
    Recording("binance-us-2021.gz", b"depthUpdate"),
    Recording("kraken-futures-2021.gz", b'^[^{]*{"feed":"book",'),
    Recording("gate-spot-2021.gz", b'"U":'),
    Recording("gate-usdt-2023.gz", b'"U":'),
    Recording("bitget-spot-2022.gz"),
    Recording("bitget-usdt-2022.gz"),
    Recording("kucoin-spot-2021.gz", b"l2update"),
    Recording("upbit-2021.gz", rebuild=upbit_books),
    Recording("bitstamp-2022.gz", rebuild=bitstamp_books),
]


class Read:
    """What a capture gives."""

    def __init__(self, path):
        self.counts = Counter()
        self.updates = defaultdict(list)
        read_captures([path], CaptureOptions(), self)

    def on_row(self, ticker, kind, body):
        if kind == "book":
            self.updates[ticker].append(BookUpdate.FromString(body))

    def on_count(self, ticker, name):
        self.counts[name] += 1

    def on_tick(self, *_):
        pass

    on_proved = on_book_lost = on_tick

    def final_book(self, ticker):
        for update in self.updates[ticker][:-1]:
            if update.kind == BookUpdate.SNAPSHOT and not update.part:
                levels = PriceLevels(update.price_decimals, update.amount_decimals)
            levels.apply_message(update.SerializeToString())
        sides = (levels.side(is_ask, 0, 10**6) for is_ask in (False, True))
        return [[tuple(map(from_scaled, level, levels.decimals, strict=False)) for level in side] for side in sides]


def path_of(recorded_data, recording):
    path = recorded_data / "width" / recording.name
    if not path.is_file():
        pytest.skip(f"no recording at {path}")
    return path


def exact(sides):
    return [[tuple(map(Decimal, level)) for level in side] for side in sides]


@pytest.mark.parametrize("recording", RECORDINGS, ids=lambda one: one.name)
def test_the_final_books_equal_an_independent_rebuild(recorded_data, recording):
    path = path_of(recorded_data, recording)
    read = Read(path)
    assert [name for name in read.counts if re.search("unreadable|lost", name)] == []
    books = [read.final_book(ticker) for ticker in read.updates]
    if recording.rebuild is not None:
        assert sorted(books) == sorted(map(exact, recording.rebuild(gzip.decompress(path.read_bytes()).splitlines())))
        return
    expected = json.loads(path.with_name("expected.json").read_text())[recording.name]["final"].values()
    found = [([side[:10] for side in book], [len(side) for side in book]) for book in books]
    assert sorted(found) == sorted((exact([one["bids"], one["asks"]]), one["levels"]) for one in expected)


@pytest.mark.parametrize("recording", [one for one in RECORDINGS if one.update], ids=lambda one: one.name)
def test_a_dropped_update_ends_its_book_before_the_next_is_applied(recorded_data, recording, tmp_path):
    path = path_of(recorded_data, recording)
    whole = Read(path)
    lines = gzip.decompress(path.read_bytes()).splitlines(keepends=True)
    updates = [at for at, line in enumerate(lines) if line[:1].isdigit() and re.search(recording.update, line)]
    # Earlier updates may precede their snapshot, and later ones may be the last of their book.
    for at in random.Random(1).sample(updates[len(updates) // 2 : len(updates) * 2 // 3], DROPS):
        damaged = tmp_path / f"{at}.txt"
        damaged.write_bytes(b"".join(lines[:at] + lines[at + 1 :]))
        read = Read(damaged)
        [ticker] = [one for one in whole.updates if read.updates[one] != whole.updates[one]]
        if not read.updates[ticker]:
            # It was the first update after the snapshot, so the book never began.
            continue
        *kept, end = read.updates[ticker]
        assert kept == whole.updates[ticker][: len(kept)]
        assert (end.kind, "updates are missing" in end.reason) == (BookUpdate.INVALID, True)
