"""The rows of a large response wait in a file, and come out as one table in every format."""

import asyncio
import io
import json

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest

from relay_client.web import spool
from relay_client.web.encoding import pages_response
from relay_client.web.problems import ApiError

ROWS = pa.table({"number": range(3_000)})
PAGES = [ROWS[:1_000], ROWS[:0], ROWS[1_000:2_000], ROWS[2_000:]]
DECODERS = {
    "json": lambda file: json.load(file)["rows"],
    "csv": lambda file: pyarrow.csv.read_csv(file).to_pylist(),
    "arrow": lambda file: pa.ipc.open_stream(file).read_all().to_pylist(),
    "parquet": lambda file: pq.read_table(file).to_pylist(),
}


@pytest.fixture(autouse=True)
def room_for_one_page(monkeypatch):
    monkeypatch.setattr(spool, "_HELD_BYTES_MAX", PAGES[0].nbytes)


async def body_of(response):
    return b"".join([part.encode() if isinstance(part, str) else bytes(part) async for part in response.body_iterator])


@pytest.mark.parametrize("form", DECODERS)
@pytest.mark.parametrize(("pages", "rows"), [(PAGES, ROWS), ([], ROWS[:0])])
def test_the_pages_become_one_table(form, pages, rows):
    response = pages_response(spool.Spool(pages, ROWS.schema), form, name="rows", summary={"status": "OK"})
    assert DECODERS[form](io.BytesIO(asyncio.run(body_of(response)))) == rows.to_pylist()


def test_the_file_has_a_limit(monkeypatch):
    monkeypatch.setattr(spool, "_FILE_BYTES_MAX", 100)
    with pytest.raises(ApiError, match="request it in parts"):
        spool.Spool(PAGES, ROWS.schema)
