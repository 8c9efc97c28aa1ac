"""Why no book is stored at a time, judged by the rows next to it."""

from types import SimpleNamespace

import pyarrow as pa
import pytest

from relay_client.stored.books.flows import _unavailable_error

SECOND_NS = 10**9
AT_S = 1_000


def reason_with(rows):
    """The rows are numbers by second."""
    neighbors = pa.table({"number": list(rows.values()), "time_ns": [second * SECOND_NS for second in rows]})
    tables = SimpleNamespace(
        read_neighbors=lambda *_, **__: neighbors,
        read_records=lambda *_, **__: pa.table({"reason": pa.nulls(1, pa.string())}),
    )
    return str(_unavailable_error(tables, "BTC/USDT.BINANCE", AT_S * SECOND_NS))


@pytest.mark.parametrize("count", [1, 2, 3])
def test_rows_on_one_side_say_where_the_book_begins_or_ends(count):
    assert "the stored book begins at" in reason_with({AT_S + step: step for step in range(1, count + 1)})
    assert "the stored book ends at" in reason_with({AT_S - step: 9 - step for step in range(1, count + 1)})


@pytest.mark.parametrize(
    ("rows", "is_inside_a_run"),
    [
        ({999: 5, 1_001: 6}, True),
        ({999: 5, 998: 4, 1_001: 6, 1_002: 7}, True),
        ({999: 5, 998: 4, 1_001: 70, 1_002: 71}, False),
    ],
)
def test_a_gap_between_consecutive_rows_names_its_possible_causes(rows, is_inside_a_run):
    reason = reason_with(rows)
    assert "it is missing from 1970-01-01T00:16:39Z to 1970-01-01T00:16:41Z" in reason
    assert ("an update was lost" in reason) == is_inside_a_run
