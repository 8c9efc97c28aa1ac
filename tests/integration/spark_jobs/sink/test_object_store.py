"""The sink with Compose's settings: local tasks write to an object store, and the catalog is in PostgreSQL."""

import json
import sys

import pytest

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from tests.integration.spark_jobs.conftest import wait_until
from tests.integration.spark_jobs.sink.test_sink import append_ticks, wait_for_ticks

pytestmark = [pytest.mark.spark, pytest.mark.kafka, pytest.mark.release, pytest.mark.timeout(600)]


def test_every_trade_passes_a_task_on_its_way_to_the_object_store(history_job, team_tables, tmp_path):
    jars = tmp_path / "jars"
    jars.mkdir()
    for group in ("spark", "s3"):
        for jar in ensure_jars(group, find_java(), report=print).glob("*.jar"):
            if not (jars / jar.name).exists():
                (jars / jar.name).symlink_to(jar)
    tables = team_tables.settings
    job = history_job()
    own = {"catalog_uri": tables.catalog_uri, "warehouse": tables.warehouse, "catalog_properties": tables.properties}
    job.settings = job.settings.model_copy(update=own | {"jars_folder": jars})
    append_ticks(job, range(500))
    command = [sys.executable, "-c", "from relay.cli import main; main()", "job", "ticks"]
    job.start(command, RELAY_JOB_CATALOG_PROPERTIES=json.dumps(dict(tables.properties)))
    wait_until(lambda: job.counters().get("ticks.rows") == 500, what="the commit", deadline_s=180)
    wait_for_ticks(job, 500)
    counters = job.counters()
    assert (counters["ticks.ticks.in_executors"], counters.get("ticks.ticks.in_driver", 0)) == (500, 0)
