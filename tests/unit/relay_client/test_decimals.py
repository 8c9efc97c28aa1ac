"""Columns of decimals become integers and floats exactly."""

import random
from decimal import Context, Decimal

import pyarrow as pa
import pytest

from relay.model.scaled import decimals_needed
from relay.tables.rows.decimal_columns import as_floats, as_scaled

EXACT = Context(prec=60)


@pytest.mark.parametrize("seed", range(60))
def test_they_equal_what_decimal_computes(seed):
    draw = random.Random(seed)
    digits, decimals = draw.randint(1, 20), draw.randint(0, 18)
    numbers = [Decimal(draw.randrange(-(10**digits) + 1, 10**digits)).scaleb(-decimals, EXACT) for _ in range(200)]
    numbers[150] = draw.choice([None, Decimal("1e-18"), Decimal(2**63), Decimal(2**64).scaleb(-18, EXACT), Decimal(0)])
    column, numbers = pa.array(numbers, pa.decimal128(38, 18))[3:], numbers[3:]
    assert as_floats(pa.chunked_array([column])).to_pylist() == [None if n is None else float(n) for n in numbers]
    needed = max(2, decimals_needed(n for n in numbers if n is not None))
    units = [int((n or Decimal(0)).scaleb(needed, EXACT)) for n in numbers]
    found = as_scaled(column, 2)
    if all(-(2**63) <= one < 2**63 for one in units):
        assert (found[0].tolist(), found[1]) == (units, needed)
    else:
        assert found is None


@pytest.mark.parametrize("decimals", [0, 1, 15, 16, 17, 18])
@pytest.mark.parametrize("units", [2**63 - 1, -(2**63), 2**63, -(2**63) - 1, 2**64 + 1, -(2**64) - 1, -1])
def test_only_units_that_fit_64_bits_are_returned(units, decimals):
    column = pa.array([Decimal(units).scaleb(-decimals, EXACT)], pa.decimal128(38, 18))
    found = as_scaled(column, decimals)
    if -(2**63) <= units < 2**63:
        assert (found[0].tolist(), found[1]) == ([units], decimals)
    else:
        assert found is None


def test_floats_of_a_long_column_keep_their_places_and_nulls():
    numbers = [None] * 40_000 + [Decimal("0.1"), None] * 20_000 + [Decimal("1234567.000000000000000001")] * 3
    column = pa.chunked_array([numbers[:50_000], numbers[50_000:]], pa.decimal128(38, 18))
    assert as_floats(column).to_pylist() == [None if n is None else float(n) for n in numbers]
