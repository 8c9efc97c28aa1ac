"""The native price levels and their Python twin behave alike, whatever they are given."""

import json
import random
import zlib
from contextlib import suppress
from decimal import Decimal

import numpy as np
import pytest

from relay.model.books import twin
from relay.protocol.v1.book_pb2 import BookUpdate
from tests.support.seeds import seeds

try:
    from relay_accel import _books as native
except ImportError:
    native = None

needs_native = pytest.mark.skipif(native is None, reason="the accelerator is not installed")


@pytest.fixture(params=["twin", pytest.param("native", marks=needs_native)])
def module(request):
    return twin if request.param == "twin" else native


def state(levels):
    return levels.decimals, levels.side(False, 0, 10**6), levels.side(True, 0, 10**6)


@pytest.mark.parametrize(
    ("bids", "asks"),
    [
        ('[["100.50","2"],["99","0.25","1618678117.2","r"]]', '[["101","3"]]'),
        ("[[1.005e2,2.0],[9.9E+1,25e-2]]", " [ [ 101 , 3 ] ] "),
        ('[["new",100.5,2],["change",99,0.25],["new",98,1],["delete",98,1]]', '[["new",101,3]]'),
        ('[{"price":99,"qty":0.25},{"qty":2,"price":100.5}]', '[{"px":"101","sz":"3","n":1}]'),
        ('[["sell","101","3"],["buy","100.5","2"],["buy","99","0.25"]]', None),
        (
            '[{"side":"bid","event_time":"2026-08-09T21:05:48Z","price_level":"100.5","new_quantity":"2"},'
            '{"side":"offer","price_level":"101","new_quantity":"3"},{"side":"bid","price":"99","amount":"0.25"}]',
            None,
        ),
    ],
)
def test_every_layout_is_read_exactly(module, bids, asks):
    levels = module.PriceLevels(0, 0)
    assert levels.apply_json(bids.encode(), asks and asks.encode(), 0)
    assert state(levels) == ((1, 2), [(1005, 200), (990, 25)], [(1010, 300)])
    assert (levels.best(), levels.counts) == ((1005, 200, 1010, 300), (2, 1))
    assert [levels.amount_to(False, price) for price in (1006, 1005, 0)] == [0, 200, 225]


@pytest.mark.parametrize(
    "text",
    [
        *(
            f'[["5","1"],["{number}","1"]]'
            for number in ("", "-1", "1.", ".5", "1e", "1e100", "NaN", "1_0", " 1", "１")
        ),
        '[["9223372036854775808","1"]]',
        '[["1","0.0000000000000000001"]]',
        '[["0.000000000000000001","1"]]',
        '[["1"]]',
        '[["1",null]]',
        '[["hold","1","1"]]',
        '[{"price":1}]',
        '[["1","1",[]]]',
        '[["1","1"]',
        "{}",
        "[" * 100_000,
    ],
    ids=lambda text: ascii(text[:40]),
)
def test_a_bad_update_changes_nothing(module, text):
    levels = module.PriceLevels(0, 0)
    levels.apply_json(b"[[100,1]]", b"", 0)
    with pytest.raises(ValueError, match="expected"):
        levels.apply_json(text.encode(), b"", 0)
    assert state(levels) == ((0, 0), [(100, 1)], [])


def test_a_cut_level_is_published_as_a_removal_and_the_last_change_of_a_price_counts(module):
    levels = module.PriceLevels(0, 0)
    levels.apply_json(b"[[3,1],[2,1]]", b"", 2)
    levels.apply_json(b"[[4,0],[4,7],[1,1]]", b"[[9,0]]", 2)
    [changes] = map(BookUpdate.FromString, levels.take_changes())
    assert (changes.bid_prices, changes.bid_amounts) == ([4, -2, -1], [7, 0, 0])
    assert state(levels) == ((0, 0), [(4, 7), (3, 1)], [])


@pytest.mark.parametrize("head", [(0, 0, None, 0), (1, 2**55, 0, 2**56), (2**63, 127, 2**64 - 1, 128)])
def test_a_delta_that_fits_one_message_gets_its_head(module, head):
    levels, start = module.PriceLevels(1, 0), BookUpdate(ticker="T").SerializeToString()
    levels.apply_json(b"[[3,1]]", b"", 0)
    fields = dict(zip(("timestamp", "received_at", "sequence", "number"), head, strict=True))
    expected = BookUpdate(ticker="T", price_decimals=1, bid_prices=[30], bid_amounts=[1], **fields)
    assert BookUpdate.FromString(levels.take_delta(start, *head)) == expected
    assert levels.take_changes() == module.PriceLevels(1, 0).encode(0)
    levels.apply_json(json.dumps([[price, 1] for price in range(3_001)]).encode(), b"", 0)
    assert (levels.take_delta(start, *head), len(levels.take_changes())) == (None, 2)


def test_the_checksum_writes_numbers_at_the_given_precisions(module):
    levels = module.PriceLevels(2, 3)
    levels.apply_json(b"[[0.5,0.001],[0.4,12]]", b"[[0.6,1]]", 0)
    assert levels.crc32(1, 1, 5) == zlib.crc32(b"6100000" + b"5100")
    assert levels.crc32(10, 1, 2) is None


def test_a_large_book_is_split_into_messages_below_64_kib(module):
    rng, levels, copy = random.Random(1), module.PriceLevels(0, 0), module.PriceLevels(0, 0)
    sides = [json.dumps([[rng.getrandbits(62), 2**63 - 1] for _ in range(4_000)]).encode() for _ in range(2)]
    levels.apply_json(*sides, 0)
    parts = levels.encode(0)
    assert [len(part) < 60_000 for part in parts] == [True] * 3
    for part in parts:
        copy.apply_message(part)
    assert state(copy) == state(levels)


@needs_native
def test_a_side_has_a_limit():
    levels = native.PriceLevels(0, 0)
    with pytest.raises(ValueError, match=f"at most {twin.LEVELS_MAX} levels"):
        levels.apply_json(b"[" + b"[1,1]," * twin.LEVELS_MAX + b"[1,1]]", b"", 0)


def test_stored_rows_are_applied_and_checked(module):
    def arrays(*lists):
        return [np.array(one, np.int64) for one in lists]

    rows = module.LevelRows(arrays([0, 2, 3], [5, 4, 5], [1, 2, 0]), arrays([0, 0, 1], [7], [3]))
    levels = module.PriceLevels(0, 0)
    levels.apply_rows(rows, 0, 2)
    assert state(levels) == ((0, 0), [(4, 2)], [(7, 3)])
    with pytest.raises(ValueError, match="rows that exist"):
        levels.apply_rows(rows, 0, 3)
    for bad in (arrays([0, 2], [5], [1]), arrays([0, 1], [-5], [1]), arrays([1, 0], [5], [1]), arrays([], [], [])):
        with pytest.raises(ValueError, match="expected rows"):
            module.LevelRows(bad, arrays([0, 0], [], []))


def random_side(rng, decimals):
    count = rng.choice([0, 1, 3, 10, 300])
    amounts = ["0", "0.000", "1", "25e-1", "7.10"]
    return [[str(Decimal(rng.randrange(400)).scaleb(-decimals)), rng.choice(amounts)] for _ in range(count)]


@pytest.mark.parametrize("seed", range(4))
def test_a_book_and_its_copy_from_the_wire_equal_a_dictionary(module, seed):
    rng, depth = random.Random(seed), [0, 0, 5, 100][seed]
    levels, copy, model = module.PriceLevels(0, 0), module.PriceLevels(0, 0), [{}, {}]
    for step in range(60):
        sides = [random_side(rng, step // 25) for _ in model]
        separators = rng.choice([(",", ":"), (", ", ": ")])
        if levels.apply_json(*(json.dumps(side, separators=separators).encode() for side in sides), depth):
            copy, parts = module.PriceLevels(*levels.decimals), levels.encode(0)
        else:
            parts = levels.take_changes()
        for part in parts:
            copy.apply_message(part)
        for is_ask, side in enumerate(sides):
            known = model[is_ask] | {Decimal(price): Decimal(amount) for price, amount in side}
            best = sorted((level for level in known.items() if level[1]), reverse=not is_ask)[: depth or None]
            model[is_ask], (prices, amounts) = dict(best), levels.decimals
            assert levels.side(bool(is_ask), 0, 10**6) == [(p.scaleb(prices), a.scaleb(amounts)) for p, a in best]
        assert state(copy) == state(levels)
        assert state(levels.copy(3))[1] == levels.side(False, 0, 3)


@needs_native
def test_both_agree_on_plain_pairs_of_every_length_at_every_decimals():
    rng = random.Random(1)

    def number():
        whole, fraction = ("".join(rng.choices("00123456789", k=rng.randrange(10))) for _ in range(2))
        return (whole or "0") + f".{fraction.ljust(rng.randrange(10), '0')}" * bool(fraction)

    for _ in range(4_000):
        decimals, found = (rng.randrange(19), rng.randrange(19)), []
        text = json.dumps([[number(), number()] for _ in range(rng.randrange(3))], separators=(",", ":")).encode()
        for levels in (native.PriceLevels(*decimals), twin.PriceLevels(*decimals)):
            with suppress(ValueError):
                levels.apply_json(text, b"", 0)
            found.append((state(levels), levels.take_changes()))
        assert found[0] == found[1], (text, decimals)


def outcome(module, call):
    levels = module.PriceLevels(1, 1)
    levels.apply_json(b"[[100,1],[99,2]]", b"[[101,3]]", 0)
    try:
        result = call(levels)
    except ValueError:
        result = "refused"
    return result, state(levels), levels.encode(0), levels.crc32(10, 3, 8)


def mutated(rng, data, alphabet):
    data = bytearray(data)
    for _ in range(rng.randrange(1, 4)):
        at = rng.randrange(len(data))
        data[at : at + rng.randrange(3)] = bytes(rng.choices(alphabet, k=rng.choice([0, 1, 1, 2, 19])))
    return bytes(data)


@needs_native
@pytest.mark.parametrize("seed", seeds(6_000, new=100))
def test_both_agree_on_damaged_input(seed):
    rng = random.Random(seed)
    samples = [
        b'[["100.50000000","2"],["99","0.00000000"],["12345678.1","7.5"]]',
        b'[["100.50","2"],["99","0","3"],[1.5e2,0.001]]',
        b'[["new",100.5,2],["delete",99,0.0],["sell","7","8"]]',
        b'[{"side":"bid","price_level":"100.5","new_quantity":"2"},{"px":"1e-3","sz":4,"n":true}]',
    ]
    wire = outcome(native, lambda _: None)[2][0]
    for _ in range(6_000):
        alphabet = rng.choice([b"0123456789", b"0000.", b'019.eE+-"[]{},: \\an', bytes(range(256))])
        text, asks = mutated(rng, rng.choice(samples), alphabet), rng.choice([b"", None])
        found = outcome(native, lambda levels, t=text, a=asks: (levels.apply_json(t, a, 3), levels.take_changes()))
        try:
            json.loads(text.decode())
        except ValueError:
            # Adapters pass only valid JSON, which the native scanner does not check again in full.
            pass
        else:
            assert found == outcome(twin, lambda one, t=text, a=asks: (one.apply_json(t, a, 3), one.take_changes())), (
                text
            )
        body = mutated(rng, wire, bytes(range(256)))
        both = [outcome(module, lambda levels, b=body: levels.apply_message(b)) for module in (native, twin)]
        # Protobuf libraries differ in which damage to other fields they notice.
        assert both[0] == both[1] or "refused" in (both[0][0], both[1][0]), body
