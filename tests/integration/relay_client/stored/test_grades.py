"""A least grade for reads and exports, and the grades in lists, SQL, the HTTP API and the daily line."""

import asyncio
import json
import time

import pyarrow.parquet as pq
import pytest

from relay.errors import SettingsError
from relay.model.periods import HOUR_NS, MINUTE_NS
from relay.model.ranges import Range
from relay.model.times import format_ns, parse_iso_ns
from relay.observability.replaced_log import CHECKPOINTS
from relay.observability.verdict_note import VerdictNote, write_note
from relay.protocol.v1.recording_pb2 import RecordingReply, RecordingState
from relay_client import AsyncClient, Grade, GradedTime
from relay_client.notify.day_grades import DayGrades
from relay_client.notify.verdict_watch import VerdictWatch
from tests.integration.relay_client.test_commands import relay
from tests.support.client_world import BTC, ready_world
from tests.support.processes import wait_until
from tests.support.stored.graded import minute_range, store_minutely
from tests.support.stored.research import START_NS, made_up_book, store_books
from tests.support.web import web_server

LOCAL = "BTC/USDT.BYBIT"
"""Its trades are checked until minute 6, received until minute 8, and then missing until minute 10."""
LATE = "ETH/USDT.BYBIT"
KEPT_UP = "SOL/USDT.BYBIT"
UNPROVED_BOOK = made_up_book("BTC/USD.COINBASE", 1)
PROVED_BOOK = made_up_book(BTC, 1)
T = parse_iso_ns("2024-03-05T12:00Z")
RECENT_NS = time.time_ns() - 3 * HOUR_NS


def minutes(first, end):
    return minute_range(T, first, end)


def span_of(within):
    return {"start": within.start_ns, "end": within.end_ns, "unit": "ns"}


def texts_of(within):
    return {"start": format_ns(within.start_ns), "end": format_ns(within.end_ns)}


def options_of(within):
    return ["--start", format_ns(within.start_ns), "--end", format_ns(within.end_ns)]


STORED = minutes(1, 8)
RECEIVED = minutes(6, 8)
UNBROKEN = Range(PROVED_BOOK.states[4].time_ns, PROVED_BOOK.states[8].time_ns)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("grades")) as running:
        tables = running.tables
        store_minutely(tables, "tick", LOCAL, T, [*range(9), 10], checked=[minutes(0, 6)])
        store_minutely(tables, "quote", LOCAL, T, range(11), checked=[minutes(0, 6)])
        store_minutely(tables, "tick", BTC, T, range(11), first=1)
        store_minutely(tables, "tick", LATE, RECENT_NS, range(180), checked=[minute_range(RECENT_NS, 0, 100)])
        store_minutely(tables, "tick", KEPT_UP, RECENT_NS, range(180), checked=[minute_range(RECENT_NS, 0, 160)])
        store_books(tables, [UNPROVED_BOOK, PROVED_BOOK])
        yield running


@pytest.fixture(scope="module")
def client(world):
    with world.client() as opened:
        yield opened


def test_time_below_the_grade_is_missing_but_neither_lost_nor_withheld_nor_fetched(world, client):
    plain = client.ticks(LOCAL, **span_of(STORED))
    assert (plain.status, plain.missing, plain.warning) == ("OK", (), "")

    found = client.ticks(LOCAL, **span_of(STORED), grade="checked", fetch=True)
    assert (found.status, found.missing) == ("PARTIAL", (RECEIVED,))
    assert found.warning.startswith(f"{LOCAL} is stored, but only received and not checked, in {RECEIVED}; ")
    assert found.to_arrow() == plain.to_arrow()
    assert world.manager.submits == []

    report = found.completeness
    assert (report.is_complete, report.is_lossless, report.lost_ranges) == (False, True, ())
    assert (report.grade, report.grades) == (Grade.RECEIVED, plain.completeness.grades)
    assert isinstance(report.grades, GradedTime)
    assert report.at_least("received") == plain.completeness


def test_a_real_hole_stays_apart_from_time_below_the_grade(client):
    report = client.completeness(LOCAL, **span_of(minutes(1, 10)), grade="proved")
    assert report.missing_ranges == (minutes(1, 10),)
    assert (report.below_grade_ranges, report.lost_ranges) == ((STORED,), (minutes(8, 10),))
    assert "only received or checked and not proved" in report.grade_warning


def test_each_ticker_of_a_list_is_judged_by_its_own_evidence(client):
    found = client.ticks([LOCAL, BTC], **span_of(STORED), grade="proved")
    assert {ticker: one.missing for ticker, one in found.items()} == {LOCAL: (STORED,), BTC: ()}


@pytest.mark.parametrize(
    ("call", "topic", "arguments"),
    [
        ("ticks", LOCAL, {}),
        ("records", LOCAL, {"kind": "quote"}),
        ("batches", LOCAL, {}),
        ("batches", f"{LOCAL}|quote", {"clock": "exchange"}),
        ("quotes", LOCAL, {"clock": "stored"}),
        ("quotes", LOCAL, {"clock": "exchange"}),
        ("quote_samples", LOCAL, {"every": "1m", "clock": "receipt"}),
    ],
)
@pytest.mark.filterwarnings("ignore::relay_client.ClockWarning")
def test_both_clients_take_a_grade(world, client, call, topic, arguments):
    async def read():
        async with AsyncClient(settings=world.settings()) as other:
            return await getattr(other, call)(topic, **asked)

    asked = span_of(STORED) | arguments | {"grade": "checked"}
    for found in (getattr(client, call)(topic, **asked), asyncio.run(read())):
        assert found.missing == (RECEIVED,)
        assert "only received" in found.warning


@pytest.mark.parametrize(("call", "arguments"), [("book_updates", {}), ("book_samples", {"every": "1ms"})])
def test_a_book_without_sequences_is_not_proved_and_keeps_its_rows(client, call, arguments):
    read = getattr(client, call)
    asked = span_of(UNBROKEN) | arguments
    proved = read(BTC, **asked, grade="proved")
    assert (proved.missing, proved.warning) == ((), "")
    found = read(UNPROVED_BOOK.ticker, **asked, grade="proved")
    assert (found.status, found.missing) == ("PARTIAL", (UNBROKEN,))
    assert found.to_arrow() == read(UNPROVED_BOOK.ticker, **asked).to_arrow()


def test_samples_at_given_times_ignore_the_grade_between_them(client):
    found = client.quote_samples(
        LOCAL, at=[T + MINUTE_NS, T + 5 * MINUTE_NS], unit="ns", clock="receipt", grade="checked"
    )
    assert found.missing == ()


@pytest.mark.parametrize("clock", ["exchange", "receipt"])
def test_a_replay_plays_every_row_and_tells_the_two_causes_apart(client, clock):
    with client.replay(LOCAL, **span_of(minutes(1, 10)), grade="checked", clock=clock) as player:
        assert len(list(player)) == 8
        gaps = [(gap.cause, Range(gap.from_ns, gap.to_ns)) for gap in player.events()]
    assert gaps == [("BELOW_GRADE", RECEIVED), ("NOT_STORED", minutes(8, 10))]


def test_bars_and_unknown_grades_are_refused(world, client, tmp_path):
    for read in (client.batches, client.replay):
        with pytest.raises(SettingsError, match="bars are at best received"):
            read(f"{BTC}|ohlc:1m", **span_of(STORED), grade="checked")
    for wrong in ("missing", "best", None):
        with pytest.raises(SettingsError, match="expected the grade received, checked or proved"):
            client.ticks(LOCAL, **span_of(minutes(20, 30)), grade=wrong, fetch=True)
    done = relay(world, "export", BTC, "--period", "1m", "--grade", "proved", "--output", str(tmp_path / "bars.csv"))
    assert (done.returncode, "bars are at best received" in done.stderr) == (2, True)
    assert world.manager.submits == []


def test_a_strict_export_fails_below_the_grade_and_writes_every_row(world, tmp_path):
    file = tmp_path / "trades.parquet"
    arguments = ["export", LOCAL, *options_of(STORED), "--strict", "--output", str(file)]
    assert relay(world, *arguments).returncode == 0
    done = relay(world, *arguments, "--grade", "checked")
    assert done.returncode == 5
    assert f"stored, but only received and not checked, in {RECEIVED}" in done.stderr
    assert len(pq.read_table(file)) == 7


def test_a_strict_export_for_a_backtester_advises_the_range_that_has_the_grade(world, tmp_path):
    arguments = ["--format", "hftbacktest", "--kind", "tick", "--strict", "--grade", "checked"]
    done = relay(world, "export", LOCAL, *options_of(STORED), *arguments, "--output", str(tmp_path))
    assert done.returncode == 5
    assert "only received" in done.stderr
    assert " ".join(options_of(minutes(1, 6))) in done.stderr


@pytest.mark.parametrize("command", [["ticks"], ["data", "fetch", "--kind", "tick"]])
def test_the_commands_that_fetch_report_the_grade(world, command):
    done = relay(world, *command, LOCAL, *options_of(STORED), "--strict", "--grade", "checked", "--json")
    found = json.loads(done.stdout)
    assert (done.returncode, found["is_complete"], found["missing"]) == (5, False, [texts_of(RECEIVED)])
    assert found["grades"] == {"proved": 0, "checked": 5 / 7, "received": 2 / 7, "missing": 0}
    assert "only received" in found["warning"]


def test_a_report_shows_the_grades_and_names_the_time_below_one(world):
    arguments = ["report", LOCAL, "--day", "2024-03-05"]
    shown = relay(world, *arguments, "--grade", "checked").stdout
    assert "grades        0.4 % checked, 0.1 % received, 99.4 % missing" in shown
    assert f"only received and not checked, in {RECEIVED}" in shown
    [found] = json.loads(relay(world, *arguments, "--grade", "checked", "--json").stdout)
    assert found["below_grade_ranges"] == [texts_of(RECEIVED)]


def test_the_lists_and_sql_show_the_same_grades(world, client):
    shares = {"proved": 0, "checked": 0.6, "received": 0.2}
    [row] = client.inventory(LOCAL, kind="tick").to_arrow().to_pylist()
    assert dict(list(row.items())[-3:]) == pytest.approx(shares)
    [listed] = json.loads(relay(world, "data", "list", LOCAL, "--kind", "tick", "--json").stdout)
    assert listed["grades"] == pytest.approx(shares | {"missing": 0.2})
    assert "100 % proved" in relay(world, "data", "list", BTC, "--kind", "tick").stdout

    rows = client.sql("SELECT * FROM grades WHERE kind = 'tick' AND ticker = ?", parameters=[LOCAL])
    assert rows.column_names == ["ticker", "kind", "period_seconds", "grade", "start", "end", "start_ns", "end_ns"]
    assert [(row["grade"], row["end_ns"]) for row in rows.to_pylist()] == [
        ("checked", T + 6 * MINUTE_NS),
        ("received", T + 8 * MINUTE_NS),
        ("missing", T + 10 * MINUTE_NS),
    ]


def test_the_list_of_recordings_says_when_checks_are_not_keeping_up(world):
    states = [
        RecordingState(recording={"name": name, "kinds": ["tick"], "added_at": RECENT_NS}, tickers=[name])
        for name in (LATE, KEPT_UP)
    ]
    world.manager.recordings = lambda _: RecordingReply(states=states)
    done = relay(world, "record", "list")
    assert "% checked" in done.stdout
    assert f"{LATE}: the trades of" in done.stderr
    assert "checks are not keeping up" in done.stderr
    assert KEPT_UP not in done.stderr
    late, kept_up = json.loads(relay(world, "record", "list", "--json").stdout)
    assert (bool(late["check_notice"]), kept_up["check_notice"]) == (True, "")
    assert kept_up["grades"]["tick"]["checked"] > late["grades"]["tick"]["checked"] > 0.5


def test_the_daily_line_has_the_days_grades(client, tmp_path):
    write_note(tmp_path / CHECKPOINTS, VerdictNote(summary="2024-03-05: 9 rows"))
    watch = VerdictWatch(tmp_path, is_daily=True, grades=DayGrades(client))
    [(notice, _)] = wait_until(lambda: list(watch.poll("1 GB are left")), what="the daily line")
    assert notice.body == "2024-03-05: 9 rows; trades 55 % proved, quotes 59 % checked; 1 GB are left."
    assert not list(watch.poll(""))


def test_the_http_api_takes_a_grade_and_tells_the_grades(world, tmp_path):
    asked = {"ticker": LOCAL, **texts_of(STORED)}
    with web_server(world.ports, tmp_path) as http:
        for path, more in {"ticks": {}, "quotes": {}, "records": {"kind": "tick"}}.items():
            plain = http.get(f"/api/{path}", params=asked | more).json()
            found = http.get(f"/api/{path}", params=asked | more | {"grade": "checked"}).json()
            assert (plain["status"], found["status"], found["missing"]) == ("OK", "PARTIAL", [texts_of(RECEIVED)])
            assert (found["rows"], found["grades"]) == (plain["rows"], plain["grades"])
            assert "only received" in found["warning"]
        for path in ("book-updates", "book-samples"):
            book = {"ticker": UNPROVED_BOOK.ticker, **texts_of(Range(START_NS, UNBROKEN.end_ns))}
            found = http.get(f"/api/{path}", params=book | {"grade": "checked"}).json()
            assert (found["status"], "only received" in found["warning"]) == ("PARTIAL", True)
        assert http.get("/api/ticks", params=asked | {"grade": "best"}).status_code == 400

        [span] = http.get("/api/spans", params=asked | {"grades": True}).json()["spans"]
        assert span["grade_text"] == "71.4 % checked, 28.6 % received"
        calendar = {"tickers": LOCAL, "within": "2024-03-05"}
        assert "grades" not in http.get("/api/inventory", params=calendar).json()["series"][0]
        quotes, _ = http.get("/api/inventory", params=calendar | {"grades": True}).json()["series"]
        assert quotes["grades"]["checked"] == pytest.approx(0.6)
        parts = [["checked", 2], ["received", 2], ["missing", 20]]
        assert quotes["cell_grades"][12] == {"text": "60 % checked, 40 % received", "parts": parts}
