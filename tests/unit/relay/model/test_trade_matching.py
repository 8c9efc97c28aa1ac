"""Which trades of two sources are the same trade."""

from decimal import Decimal

import pyarrow as pa
import pytest

from relay.model.kinds.registry import TICK
from relay.tables.read.matching import match_rows

START_MS = 1_736_380_800_000
LOCAL = START_MS * 1_000


def trades(*rows, file=None, numbers=None):
    """Return trades from their millisecond, id and amount. Those of a file have generated numbers by default."""
    columns = {
        "time_ns": [(START_MS + row[0]) * 10**6 for row in rows],
        "exchange_trade_id": [row[1] for row in rows],
        "amount": [Decimal(row[2]) for row in rows],
        "price": [Decimal(5)] * len(rows),
        "taker_buy": [True] * len(rows),
        "trade_number": numbers or [(-LOCAL if file else LOCAL) + at for at in range(len(rows))],
        "imported_from": [file] * len(rows),
    }
    return pa.table(columns, pa.schema(map(TICK.storage.columns.field, columns)))


def pairs(offered, stored):
    matches = match_rows(TICK, offered, stored)
    return matches.stored_index.tolist(), matches.differs.tolist()


def test_an_id_finds_its_trade_although_a_source_has_whole_seconds():
    stored = trades((250, "11", 1), (750, "12", 1))
    assert pairs(trades((0, "12", 1), (0, "13", 1), file="a"), stored) == ([1, -1], [False, False])


def test_an_id_finds_no_trade_of_a_distant_time():
    assert pairs(trades((61_001, "11", 1), file="a"), trades((0, "11", 1))) == ([-1], [False])


def test_trades_that_share_an_id_are_paired_by_their_values_and_the_other_one_is_new():
    offered = trades((250, "11", 2), (250, "11", 1), file="a")
    assert pairs(offered, trades((250, "11", 1))) == ([-1, 0], [False, False])


def test_other_values_under_one_id_are_a_correction_at_the_same_time_and_another_trade_at_another():
    stored = trades((250, "11", 1))
    assert pairs(trades((250, "11", 2), file="a"), stored) == ([0], [True])
    assert pairs(trades((750, "11", 2), file="a"), stored) == ([-1], [False])


def test_equal_trades_with_neighboring_ids_are_two_trades():
    matches = match_rows(TICK, trades((250, "100", 1), file="a"), trades((250, "99", 1)))
    assert (matches.is_stored.tolist(), matches.is_by_id) == ([False], True)


@pytest.mark.parametrize("ids", [("7", "8", "9"), ("8000000001", "8000000002", "8000000003")])
def test_ids_of_another_kind_are_ignored(ids):
    stored = trades(*((1_250 * at, str(9_000_000_000 + at), 1) for at in range(3)))
    offered = trades(*((1_250 * at, one, 1) for at, one in enumerate(ids)), file="a")
    matches = match_rows(TICK, offered, stored)
    assert (matches.stored_index.tolist(), matches.is_by_id) == ([0, 1, 2], False)


def test_one_stored_trade_without_an_id_does_not_stop_the_matching_of_the_others():
    stored = trades((250, "11", 1), (750, None, 2))
    assert pairs(trades((1_000, "11", 1), (750, "12", 2), file="a"), stored)[0] == [0, 1]


def test_without_ids_the_coarser_times_decide_on_either_side():
    coarse = trades((0, None, 1), (1_000, None, 1), (1_000, None, 1), file="a")
    fine = trades((250, "11", 1), (1_750, "12", 1))
    assert pairs(coarse, fine)[0] == [0, 1, -1]
    assert pairs(fine, coarse)[0] == [0, 1]


@pytest.mark.parametrize("first", [7_000, 8 * 10**15, 147 * 10**16], ids=["Bitstamp", "KuCoin", "Bitget"])
def test_an_id_that_an_older_import_has_stored_as_the_number_is_found(first):
    older = trades((0, None, 1), (0, None, 1), file="old", numbers=[first, first + 4_096])
    assert pairs(trades((1_250, str(first + 4_096), 1), (1_750, str(first + 8_192), 1)), older)[0] == [1, -1]
