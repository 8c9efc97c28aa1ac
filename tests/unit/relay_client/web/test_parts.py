"""The parts of the web server that need no socket."""

import asyncio
import csv
import json
import subprocess
import sys
from decimal import Decimal

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st
from starlette.requests import HTTPConnection

from relay.config import load_settings
from relay.errors import SettingsError
from relay.model.kinds.registry import BOOK, QUOTE
from relay_client.web.encoding import plain, table_response
from relay_client.web.logins import COOKIE, SESSION_SECONDS, SKEW_SECONDS, Logins
from relay_client.web.outbox import SendQueue, Update
from relay_client.web.problems import ApiError
from relay_client.web.queries import BarSpan
from relay_client.web.settings import WebSettings
from relay_client.web.system import add_memory, read_memory, summarize


@given(st.lists(st.tuples(st.sampled_from("AB"), st.sampled_from(["tick", "state_changed"])), max_size=80))
def test_an_outbox_stays_bounded_keeps_the_newest_and_counts_the_rest(keys):
    outbox = SendQueue(8)
    for number, key in enumerate(keys):
        outbox.put(Update(*key, str(number)))
    taken = json.loads(outbox.take())
    kept = [one for one in taken if isinstance(one, int)]
    assert kept == sorted(kept)
    assert len(kept) <= 8
    assert {*{key: number for number, key in enumerate(keys)}.values()} <= {*kept}
    assert len(kept) + sum(one["count"] for one in taken if isinstance(one, dict)) == len(keys)
    assert outbox.take() == "[]"


def test_text_in_a_csv_cell_is_never_a_formula_and_numbers_stay_numbers():
    texts = ["=1+1", "+A1", "-2+3", "@SUM(A1)", "\t=1", " =1", "-17", 'a,"b']
    rows = pa.table({"name": texts, "price": pa.array([Decimal("-1e-18")] * len(texts), pa.decimal128(38, 18))})
    response = table_response(rows, "csv", name='a"\r\nb/€', summary={"status": "OK"})

    async def body():
        return "".join([part async for part in response.body_iterator])

    cells = list(csv.DictReader(asyncio.run(body()).splitlines()))
    assert [row["name"] for row in cells] == [f"'{text}" for text in texts[:6]] + texts[6:]
    assert {row["price"] for row in cells} == {"-0.000000000000000001"}
    assert response.headers["content-disposition"] == 'attachment; filename="a-b.csv"'


_TEXT = st.text("0123456789-:TZ+.smhdw ²", max_size=16) | st.sampled_from(["2024-03-01", "1h", "9999-12-31"])


@given(st.fixed_dictionaries({}, optional=dict.fromkeys(("start", "end", "last", "period"), _TEXT)))
def test_any_parameters_give_a_range_or_name_a_field(parameters):
    try:
        found = BarSpan(ticker="A/B.X", **parameters).bars(1_000)
    except ApiError as error:
        assert error.status == 400
        assert error.problem.field in BarSpan.model_fields
    else:
        assert found["start"] < found["end"]


def test_a_session_expires(tmp_path):
    (tmp_path / "tokens").write_text(f"\ufeff# team\r\n\r\n{'a' * 32}  # alice\r\n")
    now = 0
    logins = Logins(tmp_path / "tokens", lambda: now)
    request = HTTPConnection({"type": "http", "headers": [(b"cookie", f"{COOKIE}={logins.open('a' * 32)}".encode())]})
    assert logins.caller(request)
    now = SESSION_SECONDS + SKEW_SECONDS
    assert not logins.caller(request)


@pytest.mark.parametrize("text", ["", "password"])
def test_a_token_that_could_be_guessed_is_refused(tmp_path, text):
    (tmp_path / "tokens").write_text(text)
    with pytest.raises(SettingsError, match="at least 32"):
        Logins(tmp_path / "tokens")


@pytest.mark.parametrize(
    "given", [{}, {"tokens_file": "t"}, {"certificate_file": "c"}, {"address": "127.0.0.1", "behind_proxy": ["::1"]}]
)
def test_beyond_loopback_needs_both_a_login_and_tls(given):
    with pytest.raises(SettingsError, match="a login and TLS"):
        load_settings(WebSettings, overrides={"address": "0.0.0.0"} | given)


def test_the_system_report_shows_roles_and_failures_and_counts_the_leader_only():
    manager = {"ready": True, "counters": {"manager.jobs.unfinished": 3}}
    jobs = {"ready": True, "queries": {"bars": {"running": False, "error": "damaged"}}}
    report = summarize({"a": manager | {"role": "leader"}, "b": manager | {"role": "follower"}, "c": None, "d": jobs})
    assert [(one.health, one.role or one.error) for one in report.processes] == [
        ("ready", "leader"),
        ("ready", "follower"),
        ("no answer", ""),
        ("not ready", "bars: damaged"),
    ]
    assert (report.unfinished_requests, report.free_slots) == (3, None)


def test_the_process_of_the_jobs_keeps_its_name_for_programs_and_memory_is_unknown_without_a_platform(tmp_path):
    report = summarize({"history": {}})
    add_memory(report, read_memory(tmp_path))
    assert (report.processes[0].name, report.processes[0].title, report.memory_bytes) == ("history", "jobs", None)


def test_the_listed_processes_add_up_to_the_total_memory():
    report = summarize({"gateway": {}})
    add_memory(report, {"gateway": 5, "web": 7})
    assert [(one.title, one.memory_bytes) for one in report.processes] == [("gateway", 5), ("web", 7)]
    assert report.memory_bytes == 12


def test_an_idle_web_server_has_not_loaded_the_large_packages():
    program = "import sys, relay_client.web.server; print({'pyarrow', 'numpy', 'cryptography'} & sys.modules.keys())"
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stdout == b"set()\n"


def test_the_system_report_has_one_row_for_each_exchange():
    feed = {"state": "UP", "lagging": False, "open_gaps": 0, "data_age_ms": 5}
    sources = dict.fromkeys(["OKX", "OKX|book", "OKX:contracts", "OKX:contracts|book", "KRAKEN"], "")
    report = summarize({"ingestor": {"feeds": sources, "tickers": {"BTC/USDT:USDT.OKX|book": feed}}})
    assert [(one.name, one.tickers) for one in report.exchanges] == [("KRAKEN", 0), ("OKX", 1)]


def test_streamed_quotes_and_snapshots_name_their_unit_and_updates_their_range():
    named = {"ticker": "BTC/USDT:USDT.OKX", "amount_unit": "0.01 BTC"}
    assert plain(QUOTE.value(QUOTE, QUOTE.message(**named)))["amount_unit"] == "0.01 BTC"
    update = plain(BOOK.value(BOOK, BOOK.message(**named, kind="SNAPSHOT", complete_from=5, depth=400)))
    assert (update["amount_unit"], update["complete_range"], update["depth"]) == ("0.01 BTC", ["5", None], 400)
