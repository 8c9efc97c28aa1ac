"""A reader answers a client of 0.3.0 in exactly the columns of that release, to which the client casts them."""

import json
from dataclasses import fields
from pathlib import Path

import pyarrow as pa
import pytest

from relay.model.kinds.registry import KINDS
from relay.protocol.v1.read_pb2 import ReadRequest
from relay.reader.released import to_legacy_columns
from relay.tables.port import StoredSeries
from relay.tables.schema import TABLE_COLUMNS

COLUMNS = json.loads((Path(__file__).parent / "v4" / "columns.json").read_text())
REQUESTS = {
    **{kind.storage.table: ReadRequest(kind="RECORDS", data_kind=kind.name) for kind in KINDS.values()},
    "ohlc": ReadRequest(kind="BARS"),
    "spans": ReadRequest(kind="SPANS"),
}


@pytest.mark.parametrize("table", COLUMNS)
def test_a_table_is_read_in_its_released_columns(table):
    assert to_legacy_columns(REQUESTS[table], TABLE_COLUMNS[table].empty_table()).column_names == COLUMNS[table].split()


def test_the_inventory_has_its_released_columns():
    rows = pa.table({field.name: [] for field in fields(StoredSeries)})
    found = to_legacy_columns(ReadRequest(kind="INVENTORY"), rows).column_names
    assert " ".join(found) == "ticker kind period_seconds span rows size_bytes covered provisional from_ticks"
