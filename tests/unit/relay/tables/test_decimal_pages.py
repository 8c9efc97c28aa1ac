"""A page of decimals gives what pyarrow gives, or is left to it."""

import contextlib
import io
import random
from decimal import Decimal

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.partitioning import UNPARTITIONED_PARTITION_SPEC
from pyiceberg.schema import Schema
from pyiceberg.table.metadata import new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER
from pyiceberg.types import DecimalType, NestedField

from relay.model.kinds.storage import STORED_NUMBER
from relay.tables.iceberg.data_files import write_file
from relay.tables.iceberg.decimal_pages import may_be_one_page, read_decimal_page

PLAIN = {"compression": "zstd", "use_dictionary": False, "data_page_version": "1.0"}


def numbers(count, seed=1):
    draw = random.Random(seed)
    units = [0, 1, -1, 2**64, 10**38 - 1, 1 - 10**38]
    units += [draw.randrange(-(10 ** draw.randrange(38)), 10 ** draw.randrange(38)) for _ in range(count - len(units))]
    return [Decimal(f"{one}e-18") for one in units]


def written(values, *, nullable=True, **options):
    schema = pa.schema([pa.field("price", STORED_NUMBER, nullable)])
    file = io.BytesIO()
    pq.write_table(pa.table([values], schema), file, **(PLAIN | options))
    return file, pq.read_metadata(file).row_group(0).column(0)


def decoded(file, chunk, rows=None):
    return read_decimal_page(file, chunk, rows) if may_be_one_page(chunk) else None


@pytest.mark.parametrize("options", [{}, {"nullable": False}, {"write_page_checksum": True}])
@pytest.mark.parametrize("count", [6, 100, 10_000])
def test_all_rows_and_chosen_ones_are_exact(count, options):
    values = numbers(count)
    file, chunk = written(values, **options)
    assert decoded(file, chunk).to_pylist() == values
    rows = np.array([0, 0, 4, count - 1])
    assert decoded(file, chunk, rows).to_pylist() == [values[row] for row in rows]
    assert decoded(file, chunk, rows[:0]).to_pylist() == []


@pytest.mark.parametrize("is_compact", [False, True])
def test_the_files_of_the_tables_have_such_pages(tmp_path, is_compact):
    schema = Schema(NestedField(1, "price", DecimalType(STORED_NUMBER.precision, STORED_NUMBER.scale)))
    metadata = new_table_metadata(schema, UNPARTITIONED_PARTITION_SPEC, UNSORTED_SORT_ORDER, str(tmp_path))
    values = numbers(1_000)
    rows = pa.table({"price": pa.array(values, STORED_NUMBER)})
    stored = write_file(metadata, rows, PyArrowFileIO(), None, is_compact=is_compact)
    with PyArrowFileIO().new_input(stored.file_path).open() as file:
        chunk = pq.read_metadata(file).row_group(0).column(0)
        assert decoded(file, chunk).to_pylist() == values


@pytest.mark.parametrize(
    "options",
    [
        {"compression": "snappy"},
        {"use_dictionary": True},
        {"data_page_version": "2.0"},
        {"max_rows_per_page": 999},
        {"max_rows_per_page": 999, "nullable": False},
        {"max_rows_per_page": 100},
        {"use_byte_stream_split": True},
        {"write_statistics": False},
    ],
)
def test_another_layout_is_left_to_pyarrow(options):
    assert decoded(*written(numbers(1_000), **options)) is None


@pytest.mark.parametrize("place", [0, 7, 99])
def test_a_null_is_left_to_pyarrow(place):
    values = numbers(100)
    values[place] = None
    assert decoded(*written(values)) is None


def test_a_page_that_differs_from_its_checksum_is_refused():
    file, chunk = written(numbers(50), write_page_checksum=True)
    end = chunk.data_page_offset + chunk.total_compressed_size
    for place in range(end - 200, end):
        damaged = bytearray(file.getvalue())
        damaged[place] ^= 1
        with pytest.raises(OSError, match="differs from its checksum"):
            read_decimal_page(io.BytesIO(damaged), chunk)


def test_a_damaged_page_is_an_error_of_the_file_or_has_its_length():
    file, chunk = written(numbers(50))
    draw = random.Random(2)
    for _ in range(3_000):
        damaged = bytearray(file.getvalue())
        reach = draw.choice([20, chunk.total_compressed_size])
        damaged[chunk.data_page_offset + draw.randrange(reach)] = draw.randrange(256)
        cut = draw.choice([len(damaged), len(damaged), draw.randrange(len(damaged))])
        with contextlib.suppress(OSError):
            found = read_decimal_page(io.BytesIO(damaged[:cut]), chunk)
            assert found is None or len(found) == 50
