"""What the API says of a stored moment, and whether its code for a selection runs."""

import shlex
from decimal import Decimal
from itertools import pairwise

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.model.kinds.registry import KINDS
from relay.model.times import format_ns
from tests.integration.relay_client.web.page.stored import (
    ETH,
    ETH_BOOK,
    MIDNIGHT_NS,
    ONLY_BOOK,
    ONLY_TRADES,
    UNDATED,
    hours,
    missing_trades,
)
from tests.support.client_world import BTC
from tests.support.commands import run_command
from tests.support.stored.research import MS, START_NS, estimated_receipt, proved_quote

OPEN = {"start": None, "end": None}


def moment(http, ticker, at_ns):
    return http.get("/api/moment", params={"ticker": ticker, "at": format_ns(at_ns)}).raise_for_status().json()


def ask_price(found):
    return found["quote"]["value"] and Decimal(found["quote"]["value"]["ask_price"])


def test_a_moment_has_the_true_book_quote_and_trades_or_says_that_they_are_missing(http):
    lost_quotes = [one for one in ETH.quotes if one not in ETH.stored_quotes]
    outages = [last for last, first in pairwise(ETH_BOOK.states) if last.run != first.run]
    times = [one["time_ns"] for one in (*ETH.trades[::60], *lost_quotes[::8])] + [one.time_ns for one in outages[:2]]
    outcomes = set()
    for at_ns in (time_ns + 1 for time_ns in times):
        found = moment(http, ETH.ticker, at_ns)
        state = ETH_BOOK.at(at_ns)
        book = found["book"]["value"]
        assert (book and [tuple(map(Decimal, level)) for level in book["bids"]]) == (state and state.bids)
        assert ask_price(found) == proved_quote(ETH, at_ns + 1).get("ask_price")
        before = [one for one in ETH.stored_trades if one["time_ns"] <= at_ns]
        assert [Decimal(one["amount"]) for one in found["trades"]["rows"]] == [one["amount"] for one in before[-40:]]
        for part in ("book", "quote"):
            assert (found[part]["value"] is None) == (found[part]["missing"] is not None)
            outcomes.add((part, found[part]["value"] is None))
    assert len(outcomes) == 4


def test_missing_trades_are_named_while_they_last_and_afterwards(http):
    last, first = next(pair for pair in missing_trades(ETH) if pair[1]["time_ns"] > pair[0]["time_ns"])
    missing = {"start": format_ns(last["time_ns"]), "end": format_ns(first["time_ns"] + 1)}
    inside = moment(http, ETH.ticker, last["time_ns"] + 1)["trades"]
    assert (inside["missing"], inside["next"]) == (missing, format_ns(first["time_ns"]))
    after = moment(http, ETH.ticker, first["time_ns"])["trades"]
    assert (after["missing"], after["missing_before"][-1]) == (None, missing)


def test_the_time_outside_the_rows_and_a_kind_without_rows_are_missing(http):
    first, last = (format_ns(ONLY_TRADES.stored_trades[at]["time_ns"]) for at in (0, -1))
    early = moment(http, ONLY_TRADES.ticker, START_NS - MS)
    assert (early["trades"]["rows"], early["trades"]["missing"]["start"], early["trades"]["next"]) == ([], None, first)
    late = moment(http, ONLY_TRADES.ticker, MIDNIGHT_NS + 86_400_000 * MS)
    assert late["trades"]["missing"] == {"start": last, "end": None}
    assert (late["book"]["missing"], late["quote"]["missing"], late["derivative"]) == (OPEN, OPEN, None)
    contract = moment(http, ONLY_BOOK.ticker, ONLY_BOOK.states[0].time_ns)
    assert (contract["book"]["missing"], contract["derivative"]["missing"]) == (None, OPEN)
    schema = http.get("/api/openapi.json").json()["paths"]["/api/moment"]["get"]["responses"]["200"]
    assert schema["content"]["application/json"]["schema"]["required"] == [*contract]


def test_a_quote_without_an_exchange_time_is_placed_on_the_exchanges_clock(http):
    def estimated(at_ns):
        return proved_quote(UNDATED, estimated_receipt(UNDATED, at_ns + 1))

    times = (quote["time_ns"] for quote in UNDATED.stored_quotes[20::10])
    moved = (at_ns for at_ns in times if estimated(at_ns) not in ({}, proved_quote(UNDATED, at_ns + 1)))
    for at_ns in (next(moved), next(moved), next(moved)):
        found = moment(http, UNDATED.ticker, at_ns)
        assert (ask_price(found), found["quote"]["value"]["clock"]) == (estimated(at_ns)["ask_price"], "estimated")


@pytest.fixture
def settings(world, tmp_path, monkeypatch):
    """The code finds the relay as on a user's machine, and writes into an empty folder."""
    for name in ("request", "subscribe"):
        monkeypatch.setenv(f"RELAY_CLIENT_{name.upper()}_PORT", str(world.ports[name]))
    monkeypatch.chdir(tmp_path)


def run_python(code):
    names = {}
    exec(code, names)
    return list(names.values())[-1]


def rows_of(code):
    result = run_python(code)
    return result.to_arrow() if hasattr(result, "to_arrow") else pa.table(result)


def run_shell(command):
    program, *arguments = shlex.split(command.replace("\\\n", ""))
    done = run_command(arguments, environment={})
    assert (program, done.returncode) == ("relay", 0), done.stderr
    return done.stdout


SECONDS = {"start": format_ns(MIDNIGHT_NS - 10_000 * MS), "end": format_ns(MIDNIGHT_NS + 10_000 * MS)}
AROUND_HOLES = {"start": format_ns(START_NS + 1_000 * MS), "end": format_ns(MIDNIGHT_NS + 600_000 * MS)}
MORNING = {"start": format_ns(hours(0, 6).start_ns), "end": format_ns(hours(0, 6).end_ns)}


@pytest.mark.usefixtures("settings", "recordings")
@pytest.mark.parametrize(
    ("selection", "column"),
    [
        ({"ticker": ONLY_TRADES.ticker, "kind": "tick", **SECONDS}, "amount"),
        ({"ticker": ETH.ticker, "kind": "quote", **SECONDS, "start": format_ns(START_NS + 1)}, "ask_amount"),
        ({"ticker": ETH.ticker, "period": "5s", **SECONDS}, "close"),
        ({"ticker": BTC, "period": "1m", **MORNING}, "volume"),
        ({"ticker": BTC, "period": "2h", **MORNING}, "volume"),
        ({"ticker": ETH.ticker, "period": "5s", **AROUND_HOLES}, "volume"),
        ({"ticker": ETH.ticker, "kind": "book", **AROUND_HOLES}, "number"),
    ],
    ids=[
        "trades",
        "quotes from a nanosecond",
        "bars of trades",
        "stored bars",
        "bars of shorter bars",
        "bars around holes",
        "book",
    ],
)
def test_python_sql_and_the_command_read_the_same_rows(http, world, tmp_path, selection, column):
    code = http.get("/api/code", params=selection).raise_for_status().json()
    values = rows_of(code["python"])[column].to_pylist()
    with world.client() as client:
        queried = client.sql(code["sql"])
    run_shell(code["command"])
    [exported] = tmp_path.glob("*.parquet")
    assert len(values) > 1
    assert values == queried[column].to_pylist() == pq.read_table(exported)[column].to_pylist()


@pytest.mark.usefixtures("settings")
def test_the_code_for_books_and_for_every_other_kind_runs_and_fetches_nothing(http, world, tmp_path):
    submitted = len(world.manager.submits)
    with world.client() as client:
        for kind in (one.name for one in KINDS.values() if one.storage.number):
            code = http.get("/api/code", params={"ticker": ONLY_BOOK.ticker, "kind": kind, **SECONDS}).json()
            counts = [len(run_python(code["python"])), len(client.sql(code["sql"]))]
            if kind == "book":
                run_shell(code["command"])
                counts += [len(pq.read_table(one)) for one in tmp_path.glob("*.parquet")]
            assert list(map(bool, counts)) == ([True] * 3 if kind == "book" else [False] * 2)
    assert len(world.manager.submits) == submitted
    state = ETH_BOOK.states[3]
    code = http.get("/api/book-code", params={"ticker": ETH.ticker, "at": format_ns(state.time_ns)}).json()
    assert list(run_python(code["python"]).bids) == state.bids
    assert str(state.bids[0][0]) in run_shell(code["command"])
