"""Pages are read and checked by column. Each result must equal that of the same rows taken one by one."""

from __future__ import annotations

from decimal import Decimal

import pytest

from ingestors.engine.values import BadRow, BarsPage
from ingestors.exchanges.binance.rest import bars_page
from ingestors.fetch.engine.columns import fewest_decimals
from ingestors.fetch.engine.rows import assign_rows_to_buckets
from relay.model.ranges import Range
from relay.model.scaled import decimals_needed

_START_MS = 1_700_000_040_000
_WINDOW = Range(_START_MS * 10**6, (_START_MS + 180_000) * 10**6)
_ODD_NUMBERS = ["0", "-1", "9", "99", "1e1", "1,2", "1_0", " 10", "NaN", "", None, 10, True, "\u0661"]
_LONG_NUMBERS = ["10." + "0" * 18 + "1", "10." + "0" * 17 + "1", "1" + "0" * 20]
_ODD_TIMES = [_START_MS, _START_MS + 60_001, _START_MS - 60_000, _START_MS + 180_000, (_START_MS + 60_000) * 1_000, 5]


def _kline(minute: int) -> list[object]:
    return [_START_MS + minute * 60_000, "10.50", "12.00", "10.00", "11.25", "3.0", 0, "31.5", 7, "1.0", "10.5", "0"]


@pytest.mark.parametrize("field", [0, 1, 2, 3, 4, 5, 7, 8, 9])
def test_an_odd_value_is_judged_as_it_is_row_by_row(field: int) -> None:
    for value in [*_ODD_NUMBERS, *_LONG_NUMBERS, *_ODD_TIMES]:
        rows = [_kline(minute) for minute in range(3)]
        rows[1][field] = value
        # An unreadable row makes both steps take each row on its own.
        slow = bars_page([*rows, None])
        page = bars_page(rows)
        assert page == BarsPage(slow.rows, slow.bad[:-1]), value
        expected = assign_rows_to_buckets(BarsPage(page.rows, (*page.bad, BadRow(None, "unreadable"))), _WINDOW, 60)
        expected.raw -= 1
        expected.unplaced.pop()
        assert assign_rows_to_buckets(page, _WINDOW, 60) == expected, value


@pytest.mark.parametrize("texts", [[], ["100", "1E+3"], ["0.00", "-0E-30"], ["0.5", "0.50"], ["1E+60", "1.230E-60"]])
def test_a_column_needs_the_decimals_of_its_finest_number(texts: list[str]) -> None:
    numbers = list(map(Decimal, texts))
    assert fewest_decimals(numbers) == decimals_needed(numbers)
