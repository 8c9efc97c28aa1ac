"""OKX's public files, and their index."""

from __future__ import annotations

import gzip
import io
import re
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache

from ingestors.simulation.answers import RefusedCall, RestRequest
from ingestors.simulation.archive_files import ABSENT, book_steps, ended_day, ended_month, trades_of, zipped
from ingestors.simulation.books.stream import level_texts
from ingestors.simulation.contract_state import settlements
from ingestors.simulation.records import MarketSource, SimulatedListing
from relay.model.periods import DAY_NS, MILLISECOND_NS
from relay.model.ranges import Range

__all__ = ["FILE_NAME", "available_file_names", "build_archive_file", "file_name_prefix"]

FILE_NAME = re.compile(r"(.+)-(trades|fundingrates|L2orderbook-400lv)-([\d-]+)\.(?:zip|tar\.gz)")
_UTC_OFFSET_NS = DAY_NS // 3
_NAMES = {"1": "trades-%Y-%m-%d.zip", "3": "fundingrates-%Y-%m.zip", "4": "L2orderbook-400lv-%Y-%m-%d.tar.gz"}


def file_name_prefix(name: str, listing: SimulatedListing) -> str:
    """Return the prefix of a market's file names. All futures of a family share their files."""
    return f"{name.rpartition('-')[0]}-futureschain" if listing.expiry else name


def available_file_names(stem: str, markets: Mapping[str, MarketSource], call: RestRequest) -> Iterator[str]:
    """Yield the files of some markets that exist for the days of a query."""
    times = range(
        int(call.parameters["begin"]) * MILLISECOND_NS, int(call.parameters["end"]) * MILLISECOND_NS + 1, DAY_NS
    )
    days = (datetime.fromtimestamp((time_ns + _UTC_OFFSET_NS) // 10**9, UTC) for time_ns in times)
    for file in dict.fromkeys(f"{stem}-{day.strftime(_NAMES[call.parameters['module']])}" for day in days):
        if _file_range_by_market(file, markets, call):
            yield file


def build_archive_file(file: str, markets: Mapping[str, MarketSource], call: RestRequest) -> bytes:
    """Return the content of a named file. The markets' trades share one CSV table; each book is a separate member."""
    spans = _file_range_by_market(file, markets, call)
    if not spans:
        raise RefusedCall(ABSENT)
    if "-L2orderbook-" in file:
        return _build_books_tarball(tuple((name, markets[name], span) for name, span in spans.items()))
    if "-trades-" in file:
        lines = ["instrument_name,trade_id,side,price,size,created_time"]
        trades = [(name, one) for name, span in spans.items() for one in trades_of(markets[name], span)]
        for name, one in sorted(trades, key=lambda pair: pair[1].time_ms):
            side = "buy" if one.taker_buy else "sell"
            lines.append(f"{name},{one.number},{side},{one.price},{one.amount},{one.time_ms}")
    else:
        lines = ["instrument_name,funding_rate,funding_time"]
        for name, span in spans.items():
            span_ms = span.start_ns // MILLISECOND_NS, span.end_ns // MILLISECOND_NS - 1
            rates = settlements(markets[name], span_ms, now_ns=call.now_ns)
            lines += [f"{name},{rate},{time_ms}" for time_ms, rate in rates]
    return zipped(file.replace(".zip", ".csv"), "\n".join([*lines, ""]).encode())


def _file_range_by_market(file: str, markets: Mapping[str, MarketSource], call: RestRequest) -> dict[str, Range]:
    """Return the file's time range for each market that was listed during it."""
    found = FILE_NAME.fullmatch(file)
    if found is None:
        return {}
    ended = ended_month if found[2] == "fundingrates" else ended_day
    spans = {}
    for name, market in markets.items():
        with suppress(RefusedCall):
            spans[name] = ended(found[3], call, market, ahead_ns=0 if found[2].startswith("L2") else _UTC_OFFSET_NS)
    return spans


@lru_cache(maxsize=4)
def _build_books_tarball(members: tuple[tuple[str, MarketSource, Range], ...]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, market, day in members:
            text = _book_lines(name, market, day)
            date = datetime.fromtimestamp(day.start_ns // 10**9, UTC).date()
            member = tarfile.TarInfo(f"{name}-L2orderbook-400lv-{date}.data")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text))
    return gzip.compress(packed.getvalue(), compresslevel=1, mtime=0)


def _book_lines(name: str, market: MarketSource, day: Range) -> bytes:
    lines = []
    for step in book_steps(market, Range(day.start_ns, day.end_ns - 1), 400):
        bids, asks = level_texts(step, '%s["%s","%s","1"]')
        head = f'"instId":"{name}","action":"{"snapshot" if step.is_snapshot else "update"}"'
        lines.append(f'{{{head},"ts":"{step.time_ns // MILLISECOND_NS}","asks":[{asks}],"bids":[{bids}]}}\n')
    return "".join(lines).encode()
