"""OKX's public files, and their index."""

from __future__ import annotations

import gzip
import io
import re
import tarfile
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import lru_cache

from ingestors.simulation.answers import RefusedCall, RestRequest
from ingestors.simulation.archive_files import ABSENT, DAY_NS, book_steps, ended_day, ended_month, trades_of, zipped
from ingestors.simulation.books.stream import level_texts
from ingestors.simulation.contract_state import settlements
from ingestors.simulation.plain_rest import MS_NS
from ingestors.simulation.records import MarketSource
from relay.protocol.ranges import Range

__all__ = ["FILE_NAME", "content_of", "indexed_names"]

FILE_NAME = re.compile(r"(.+)-(trades|fundingrates|L2orderbook-400lv)-([\d-]+)\.(?:zip|tar\.gz)")
_AHEAD_NS = DAY_NS // 3
_NAMES = {"1": "trades-%Y-%m-%d.zip", "3": "fundingrates-%Y-%m.zip", "4": "L2orderbook-400lv-%Y-%m-%d.tar.gz"}


def indexed_names(name: str, market: MarketSource, call: RestRequest) -> Iterator[str]:
    """Yield the files that exist for the days of a query."""
    times = range(int(call.parameters["begin"]) * MS_NS, int(call.parameters["end"]) * MS_NS + 1, DAY_NS)
    days = (datetime.fromtimestamp((time_ns + _AHEAD_NS) // 10**9, UTC) for time_ns in times)
    for file in dict.fromkeys(f"{name}-{day.strftime(_NAMES[call.parameters['module']])}" for day in days):
        try:
            _span_of(file, market, call)
        except RefusedCall:
            continue
        yield file


def content_of(file: str, name: str, market: MarketSource, call: RestRequest) -> bytes:
    """Return a file."""
    what, span = _span_of(file, market, call)
    if what == "trades":
        lines = ["instrument_name,trade_id,side,price,size,created_time"]
        for one in trades_of(market, span):
            side = "buy" if one.taker_buy else "sell"
            lines.append(f"{name},{one.number},{side},{one.price},{one.amount},{one.time_ms}")
    elif what == "fundingrates":
        lines = ["instrument_name,funding_rate,funding_time"]
        span_ms = span.start_ns // MS_NS, span.end_ns // MS_NS - 1
        lines += [f"{name},{rate},{time_ms}" for time_ms, rate in settlements(market, span_ms, now_ns=call.now_ns)]
    else:
        return _books(market, name, span)
    return zipped(file.replace(".zip", ".csv"), "\n".join([*lines, ""]).encode())


def _span_of(file: str, market: MarketSource, call: RestRequest) -> tuple[str, Range]:
    if (found := FILE_NAME.fullmatch(file)) is None:
        raise RefusedCall(ABSENT)
    ended = ended_month if found[2] == "fundingrates" else ended_day
    return found[2], ended(found[3], call, market, ahead_ns=0 if found[2].startswith("L2") else _AHEAD_NS)


@lru_cache(maxsize=4)
def _books(market: MarketSource, name: str, day: Range) -> bytes:
    lines = []
    for step in book_steps(market, Range(day.start_ns, day.end_ns - 1), 400):
        bids, asks = level_texts(step, '%s["%s","%s","1"]')
        head = f'"instId":"{name}","action":"{"snapshot" if step.is_snapshot else "update"}"'
        lines.append(f'{{{head},"ts":"{step.time_ns // MS_NS}","asks":[{asks}],"bids":[{bids}]}}\n')
    text = "".join(lines).encode()
    member = tarfile.TarInfo("books.data")
    member.size = len(text)
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.addfile(member, io.BytesIO(text))
    return gzip.compress(packed.getvalue(), compresslevel=1, mtime=0)
