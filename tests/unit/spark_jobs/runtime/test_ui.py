"""Which requests reach Spark's UI, and when it is served at all."""

import socket
from contextlib import closing

import httpx
import pytest

from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.ui import open_ui, refusal


@pytest.mark.parametrize("host", ["127.0.0.1:5501", "localhost:5501", "LOCALHOST", "[::1]:5501"])
@pytest.mark.parametrize(
    "target",
    [
        "/",
        "/jobs/job/?id=3",
        "/StreamingQuery/statistics/?id=07841456-8d05",
        "/static/sql/spark-sql-viz.min.js",
        "/api/v1/applications/local-1799/stages/3/0/taskTable?draw=1&search%5Bvalue%5D=",
    ],
)
def test_pages_are_passed_on_for_this_host(host, target):
    assert not refusal(host, target)


@pytest.mark.parametrize("host", ["", "example.org", "localhost.example.org:5501", "127.0.0.1@example.org"])
def test_a_foreign_host_name_is_refused(host):
    assert "Host header" in refusal(host, "/jobs/")


@pytest.mark.parametrize(
    "target",
    [
        "/environment/",
        "/api/v1/applications/local-1/environment",
        "/api/v1/applications/local-1/logs",
        "/api/v1/applications/local-1/executors/driver/threads",
        "/executors/threadDump/?executorId=driver",
        "/executors/heapHistogram/?executorId=driver",
        "/stages/taskThreadDump/?taskId=1",
        "/jobs/job/kill/?id=1",
        "/stages/stage/kill/?id=1",
        "/logs/",
        "/metrics/json",
        "/static/../environment/",
        "/static/%2e%2e/environment/",
        "/jobs;/../environment/",
        "//environment/",
        "/jobs/?id=é",
    ],
)
def test_secrets_dumps_and_kills_are_refused(target):
    assert "switched off" in refusal("localhost", target)


def test_the_proxy_says_that_spark_is_starting_and_takes_no_other_method():
    with closing(open_ui(JobSettings(spark_ui_port=0))) as ui, httpx.Client(trust_env=False) as http:
        assert http.get(ui.url).status_code == 503
        assert http.post(ui.url).status_code == 501


def test_there_is_none_without_a_port_or_beside_the_users_own():
    assert open_ui(JobSettings()) is None
    assert open_ui(JobSettings(spark_ui_port=0, spark_properties={"spark.ui.enabled": "true"})) is None


def test_the_jobs_run_without_it_if_its_port_is_taken():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert open_ui(JobSettings(spark_ui_port=taken.getsockname()[1])) is None


def test_with_keys_it_is_served_only_on_request(monkeypatch):
    monkeypatch.setattr(JobSettings, "open_keys", lambda _: object())
    assert open_ui(JobSettings(spark_ui_port=0)) is None
    with closing(open_ui(JobSettings(spark_ui_port=0, spark_ui_with_keys=True))) as ui:
        assert ui.url.startswith("http://127.0.0.1:")
