"""The digest of rows, against spec 0004 in plain integers."""

import hashlib
import random
import struct
from decimal import Decimal

import pyarrow as pa
import pytest

from relay.model.kinds.registry import BOOK, GAP, KINDS, LIQUIDATION, QUOTE, TICK
from relay.tables.rows.digests import Digest, has_digest

MS = 10**6
TRADES = [
    {"time_ns": (5 + number // 3) * MS, "price": Decimal(number + 1) / 8, "amount": 10**19, "taker_buy": side}
    for number, side in enumerate([True, False, None] * 5)
]


def digest_of(kind, rows, page_rows=100):
    digest = Digest(kind.name)
    columns = pa.schema((one.name, one.type) for one in kind.storage.columns)
    table = pa.Table.from_pylist([{"received_ns": 0} | row for row in rows], columns)
    for start in range(0, len(table) + 1, page_rows):
        digest.add(kind, table.slice(start, page_rows))
    return str(digest)


def mixed(word):
    word = (word + 0x9E3779B97F4A7C15) % 2**64
    word = (word ^ word >> 30) * 0xBF58476D1CE4E5B9 % 2**64
    word = (word ^ word >> 27) * 0x94D049BB133111EB % 2**64
    return word ^ word >> 31


def test_it_is_what_the_spec_says():
    assert mixed(0) == 0xE220A8397B1DCDAF
    hashes = []
    for row in TRADES:
        value = mixed(row["time_ns"] // MS)
        halves = [half for name in ("price", "amount") for half in divmod(int(row[name] * 10**18), 2**64)[::-1]]
        for word in (*halves, 2**63 if row["taker_buy"] is None else int(row["taker_buy"])):
            value = mixed(value ^ word)
        hashes.append(value)
    sums = struct.pack("<3Q", len(hashes), sum(hashes) % 2**64, sum(map(mixed, hashes)) % 2**64)
    assert digest_of(TICK, TRADES) == hashlib.sha256(b"tick" + sums).hexdigest()[:32]


def test_order_pages_sources_and_finer_times_do_not_count():
    others = [row | {"time_ns": row["time_ns"] + 999, "received_ns": 7, "trade_number": -1} for row in TRADES]
    random.Random(1).shuffle(others)
    assert digest_of(TICK, others, page_rows=4) == digest_of(TICK, TRADES)


def test_each_change_gives_another_digest():
    first, second, *rest = TRADES
    changes = [{"time_ns": 6 * MS}, {"price": first["price"] + Decimal("1e-18")}, {"amount": 1}, {"taker_buy": None}]
    versions = [TRADES, [], TRADES[1:], [first, *TRADES], [first, first, *TRADES]]
    versions += [[first | change, second, *rest] for change in changes]
    versions.append([first | {"price": second["price"]}, second | {"price": first["price"]}, *rest])
    assert len({digest_of(TICK, one) for one in versions}) == len(versions)


def test_a_time_of_receipt_in_place_of_the_exchanges_does_not_count():
    def quote(time_ns, received_ns, **more):
        return digest_of(QUOTE, [{"time_ns": time_ns, "received_ns": received_ns, "bid_price": 1} | more])

    assert quote(MS, MS) == quote(9 * MS, 9 * MS, sequence=4)
    assert len({quote(MS, MS), quote(MS, 2), quote(9 * MS, 2), quote(MS, 2, ask_price=0)}) == 4


def test_text_counts():
    rows = [{"time_ns": MS, "price": 1, "amount": 1, "position_side": side} for side in ("long", "short", None)]
    assert len({digest_of(LIQUIDATION, [row]) for row in rows}) == 3


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_every_kind_but_books_and_gaps_has_one(kind):
    assert has_digest(kind) == (kind not in (BOOK, GAP))
    if has_digest(kind):
        assert digest_of(kind, [{"time_ns": MS}]) != digest_of(kind, [{"time_ns": 2 * MS}])
