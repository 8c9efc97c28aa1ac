"""The manual lists exactly the values that change a digest."""

import re
from functools import partial
from pathlib import Path

import pyarrow as pa
import pytest

from relay.model.kinds.registry import QUOTE, STORED_KINDS, TICK
from relay.tables.rows.digests import bars_digest, has_digest, records_digest
from relay.tables.schema import OHLC_COLUMNS
from relay_client.stored.quotes.exchange_times import QUOTE_COLUMNS
from relay_client.stored.quotes.quoted_ticks import checked_join

MANUAL = Path(__file__).parents[3] / "docs" / "verify.md"
KINDS = [name for name, kind in STORED_KINDS.items() if has_digest(kind) and not name.startswith("late")]


def column(field, number):
    if pa.types.is_boolean(field.type):
        return pa.array([number % 2 == 0])
    return pa.array([number * 10**6]).cast(field.type)


def covered(schema, digest):
    rows = pa.table([column(field, index) for index, field in enumerate(schema)], schema=schema)
    changed = {one.name: rows.set_column(index, one, column(one, index + 101)) for index, one in enumerate(schema)}
    return {name for name, other in changed.items() if digest(other) != digest(rows)}


def documented(kind):
    lines = MANUAL.read_text().partition("## Digests")[2].splitlines()
    rows = [line.split("|") for line in lines if line.startswith("|")]
    [cell] = [row[2] for row in rows if f"`{kind}`" in row[1]]
    return set(re.findall(r"`(\w+)`", cell))


@pytest.mark.parametrize("name", KINDS)
def test_a_digest_of_records_covers_what_the_manual_lists(name):
    kind = STORED_KINDS[name]
    schema = QUOTE_COLUMNS if kind is QUOTE else kind.storage.columns
    assert covered(schema, partial(records_digest, kind)) == {"time_ns", *documented(name)}


def test_a_digest_of_bars_covers_what_the_manual_lists():
    assert covered(OHLC_COLUMNS, partial(bars_digest, period_seconds=60)) == {"start", *documented("ohlc")}


def test_a_digest_covers_every_joined_column():
    joined = checked_join(with_quote=True, markouts=["1s", "1m"], mid_of=None).columns
    schema = pa.schema([*TICK.storage.columns, *joined])
    assert covered(schema, partial(records_digest, TICK)) >= {field.name for field in joined}
