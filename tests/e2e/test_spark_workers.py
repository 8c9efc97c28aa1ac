"""``relay up --spark-workers``, and the batch commands and the PySpark example on its data."""

import json
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.support.platform import Platform
from tests.support.processes import is_alive, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_200)]
TICKER = "BTC/USDT.BINANCE"


def test_live_ticks_are_processed_by_the_workers_also_after_a_restart_of_the_master(tmp_path: Path, monkeypatch):
    monkeypatch.setenv("RELAY_JOB_DRIVER_TICKS_MAX", "0")
    platform = Platform(tmp_path, "--spark-workers", "2")

    def wait_for_more_ticks() -> None:
        before = platform.counters("history").get("ticks.rows", 0)
        wait_until(
            lambda: platform.counters("history").get("ticks.rows", 0) > before, what="ticks", deadline_s=400, every_s=1
        )

    try:
        with platform.client() as client, client.subscribe(TICKER):
            assert len(client.history(TICKER, last="10m", period="1m")) > 0
            wait_for_more_ticks()
            platform.kill("spark-master")
            log = tmp_path / "logs" / "spark-master.log"
            wait_until(
                lambda: "Application has been re-registered" in log.read_text(),
                what="recovery",
                deadline_s=300,
                every_s=1,
            )
            wait_for_more_ticks()
        parts = {part["name"]: part for part in json.loads(platform.command("status", "--json").stdout)["parts"]}
        assert {"spark-master", "spark-worker-1", "spark-worker-2"} < set(parts)
        assert parts["history"]["queries"]["ticks"]["batches"]["in_driver"] == 0
        assert "on executors" in platform.command("status", "--all").stdout
        started = psutil.Process(platform.process.pid).children(recursive=True)
    finally:
        assert platform.close() == 0
    wait_until(lambda: not any(is_alive(process.pid) for process in started), what="every process to end")
    rebuilt = platform.command("job", "rebuild-bars", "--period", "1s", "--json", deadline_s=400)
    assert json.loads(rebuilt.stdout)["bars"][0]["new"] > 0, rebuilt.stderr
    example = Path(__file__).resolve().parents[2] / "examples" / "spark_tables.py"
    assert TICKER in subprocess.check_output([sys.executable, example, tmp_path], text=True)
