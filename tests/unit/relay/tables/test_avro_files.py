"""Our Avro files and PyIceberg's are the same format."""

import random
import zlib

import pytest
from pyiceberg.avro.file import AvroFile, AvroOutputFile
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.schema import Schema
from pyiceberg.typedef import Record
from pyiceberg.types import LongType, NestedField, StringType

from relay.tables.iceberg.avro_files import AvroDecoder, AvroEncoder, avro_header

SCHEMA = Schema(NestedField(1, "number", LongType(), required=True), NestedField(2, "name", StringType()))
RECORDS = [Record(number, None if number % 3 else f"näme {number}") for number in range(-50, 50)]
ENCODER = AvroEncoder("row", file_schema=SCHEMA, record_schema=SCHEMA)
DECODER = AvroDecoder(SCHEMA, {}, {})


@pytest.mark.parametrize("records", [[], RECORDS])
def test_pyiceberg_reads_our_file(tmp_path, records):
    data = ENCODER.encode(records, {"key": "value"})
    (tmp_path / "file").write_bytes(data)
    with AvroFile(PyArrowFileIO().new_input(str(tmp_path / "file"))) as file:
        assert list(file) == list(DECODER.records(data)) == records
    assert avro_header(data)["key"] == "value"


@pytest.mark.parametrize("codec", ["null", "deflate", "zstandard"])
def test_a_file_of_several_blocks_and_fewer_fields_is_read(tmp_path, codec):
    output = PyArrowFileIO().new_output(str(tmp_path / "file"))
    with AvroOutputFile(output, SCHEMA.select("number"), "row", metadata={"avro.codec": codec}) as file:
        file.write_block([Record(1), Record(2)])
        file.write_block([Record(3)])
    assert list(DECODER.records((tmp_path / "file").read_bytes())) == [Record(number, None) for number in (1, 2, 3)]


def test_a_file_that_lacks_bytes_of_a_block_is_refused():
    data = ENCODER.encode(RECORDS, {})
    block = data.index(data[-16:]) + 16
    chance = random.Random(1)
    for _ in range(300):
        start, end = sorted(chance.sample(range(block + 4, len(data) + 1), 2))
        with pytest.raises((ValueError, zlib.error)):
            list(DECODER.records(data[:start] + data[end:]))
