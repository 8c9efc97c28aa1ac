"""With default settings, Spark's tasks store the rows, and Spark's UI shows it."""

import re
import tomllib
from urllib.parse import urljoin, urlsplit

import httpx
import psutil
import pytest

from tests.e2e.conftest import BUSY_TICKERS
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


@pytest.fixture
def http():
    with httpx.Client(trust_env=False, timeout=120) as client:
        yield client


@pytest.fixture
def link(platform):
    platform.wait_ready()
    config = tomllib.loads((platform.folder / "run" / "relay.toml").read_text())
    return f"http://127.0.0.1:{config['job']['spark_ui_port']}/StreamingQuery/"


def test_every_stored_row_has_passed_a_task_of_a_query_that_the_ui_names(platform, link, http):
    with platform.client() as client, client.subscribe(BUSY_TICKERS[0], timeout=180):
        assert len(client.history(BUSY_TICKERS[0], last="10m", period="1m"))
        wait_until(lambda: platform.counters("history").get("ticks.rows", 0) > 100, what="trades", deadline_s=180)
    counters = platform.counters("history")
    assert counters["ticks.ticks.in_executors"] > 100
    assert counters["history.batches.in_executors"]
    for name in ("history", "past", "ticks", "quotes", "books"):
        assert not counters.get(f"{name}.batches.in_driver")
    names = set(re.findall(r"<td>\s*(\w+)\s*</td>", http.get(link).text))
    assert names >= {"history", "past", "ticks", "quotes", "books", "bars", "triggers"}
    [application] = http.get(urljoin(link, "/api/v1/applications")).json()
    jobs = http.get(urljoin(link, f"/api/v1/applications/{application['id']}/jobs")).json()
    assert any(job.get("description", "").split()[:1] == ["ticks"] for job in jobs)


def test_the_start_the_status_and_the_page_link_to_it(platform, link, http):
    wait_until(lambda: link in (platform.folder / "up.log").read_text(), what="the link of relay up")
    wait_until(lambda: f"Spark's UI: {link}" in platform.command("status").stdout, what="the link of relay status")
    system = f"http://127.0.0.1:{platform.ports['web']}/api/system"
    wait_until(lambda: http.get(system).json()["spark_ui"] == link, what="the link of the page")


def test_its_pages_load_without_a_secret_a_dump_or_a_way_to_kill(link, http):
    root = urljoin(link, "/")
    waiting = [root]
    answers = {}
    while waiting:
        url = waiting.pop()
        path = urlsplit(url).path
        if path not in answers and url.startswith(root):
            answer = answers[path] = http.get(url, follow_redirects=True)
            if "html" in answer.headers["Content-Type"]:
                found = re.findall(r'(?:href|src)="([^"#]+)', answer.text)
                waiting += [urljoin(str(answer.url), one.replace("&amp;", "&")) for one in found]
    assert {"/jobs/", "/stages/", "/SQL/", "/executors/", "/StreamingQuery/statistics/"} <= answers.keys()
    assert {path for path, answer in answers.items() if answer.status_code == 403} == {"/environment/"}
    assert not any("secretKey" in answer.text or "catalog.db" in answer.text for answer in answers.values())


def test_a_foreign_host_name_is_refused_and_sparks_own_port_serves_nobody(platform, link, http):
    assert http.get(link, headers={"Host": "example.org"}).status_code == 403
    log = (platform.folder / "logs" / "jobs.log").read_text()
    own = re.findall(r'"spark_url": "([^"]+)"', log)[-1]
    assert urlsplit(own).hostname in ("127.0.0.1", "localhost")
    assert http.get(f"{own}/environment/").status_code == 403


def test_javas_command_line_has_neither_the_key_of_the_ui_nor_the_catalog(platform, link):
    processes = psutil.Process(platform.parts()["history"]["pid"]).children()
    [command] = [" ".join(one.cmdline()) for one in processes if one.name() == "java"]
    assert "spark.ui.filters" in command
    assert "secretKey" not in command
    assert "catalog.db" not in command
