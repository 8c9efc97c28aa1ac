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
