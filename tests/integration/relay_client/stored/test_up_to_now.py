"""Funding and open interest up to now are complete as far as a fetch can prove them."""

import time

import pytest

from relay.model.kinds.registry import FUNDING, OPEN_INTEREST
from relay.model.periods import HOUR_NS, MINUTE_NS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay_client.stored import lives, unpublished
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.client_world import ready_world
from tests.support.stored.lake import FIRST_DAY_NS

TICKER = "BTC/USDT:USDT.BINANCE"
NEWEST_NS = FIRST_DAY_NS + 24 * HOUR_NS


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    folder = tmp_path_factory.mktemp("now")
    rates = [f"{time_ns},8,0.0001" for time_ns in range(FIRST_DAY_NS, NEWEST_NS + 1, 8 * HOUR_NS)]
    values = [f"{time_ns},7" for time_ns in range(FIRST_DAY_NS, NEWEST_NS, 5 * MINUTE_NS)]
    files = {
        folder / "a.csv": ["time,interval_hours,funding_rate", *rates],
        folder / "b.csv": ["time,open_interest", *values],
    }
    for path, lines in files.items():
        path.write_text("\n".join(lines))
    with ready_world(folder) as world, world.client() as opened:
        run_import(ImportRequest(list(files), parse_ticker(TICKER)), world.tables)
        yield opened


def read_at(client, monkeypatch, kind, after_ns):
    """Return the stored end of a kind, and its records up to a present that lies some time after that."""
    start = {"start": FIRST_DAY_NS + HOUR_NS, "unit": "ns"}
    stored_ns = client.completeness(TICKER, kind=kind.name, end=time.time_ns(), **start).missing_ranges[-1].start_ns
    now_ns = stored_ns + after_ns
    clock = type("Clock", (), {"time_ns": lambda: now_ns, "monotonic": time.monotonic})
    monkeypatch.setattr(lives, "time", clock)
    found = client.records(TICKER, kind=kind.name, end=now_ns, **start)
    assert client.completeness(TICKER, kind=kind.name, end=now_ns, **start) == found.completeness
    assert client.batches(f"{TICKER}|{kind.name}", end=now_ns, **start).missing == found.missing
    return stored_ns, found


@pytest.mark.parametrize("kind", [FUNDING, OPEN_INTEREST], ids=lambda kind: kind.name)
def test_the_report_ends_where_the_final_rows_do(client, monkeypatch, kind):
    stored_ns, found = read_at(client, monkeypatch, kind, 5 * MINUTE_NS)
    assert (found.status, found.missing, found.completeness.span.end_ns) == ("OK", (), stored_ns)


@pytest.mark.parametrize("kind", [FUNDING, OPEN_INTEREST], ids=lambda kind: kind.name)
def test_time_that_a_fetch_could_prove_is_missing(client, monkeypatch, kind):
    stored_ns, found = read_at(client, monkeypatch, kind, 8 * MINUTE_NS)
    assert (found.status, found.missing) == ("PARTIAL", (Range(stored_ns, stored_ns + 8 * MINUTE_NS),))


@pytest.mark.parametrize(
    ("after_ns", "status"), [(8 * HOUR_NS - MINUTE_NS, "OK"), (8 * HOUR_NS + MINUTE_NS, "PARTIAL")]
)
def test_a_settlement_that_is_due_is_missing_however_new(client, monkeypatch, after_ns, status):
    # The import proves no time after its last settlement, so all of that is made to count as too new.
    monkeypatch.setattr(unpublished, "_FUNDING_SETTLING_NS", 9 * HOUR_NS)
    assert read_at(client, monkeypatch, FUNDING, after_ns)[1].status == status
