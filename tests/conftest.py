"""Fixtures that every kind of test shares."""

from __future__ import annotations

import atexit
import gc
import os
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import Phase, settings

from tests.support.servers.kafka import RunningKafka
from tests.support.servers.log_server import RunningLogServer

pytest_plugins = ["tests.runner.journal", "tests.runner.tiers", "tests.runner.results", "tests.support.seeds"]

# The same examples each time; MARKET_RELAY_RANDOM_EXAMPLES=1 looks for new ones.
# No example is too slow: a busy machine is no fault of the code.
settings.register_profile("repeatable", derandomize=True, deadline=None)
settings.register_profile("random", deadline=None)
# `make soak` interrupts its tests when the time is up, which would hide a failure that is still being shrunk.
settings.register_profile(
    "soak", deadline=None, phases=[Phase.explicit, Phase.reuse, Phase.generate], report_multiple_bugs=False
)
if "MARKET_RELAY_SOAK_SECONDS" in os.environ:
    settings.load_profile("soak")
elif os.environ.get("MARKET_RELAY_RANDOM_EXAMPLES"):
    settings.load_profile("random")
else:
    settings.load_profile("repeatable")

# A developer's own default key must not reach the clients of the tests.
_CONFIG_HOME = tempfile.TemporaryDirectory()
atexit.register(_CONFIG_HOME.cleanup)
os.environ["XDG_CONFIG_HOME"] = _CONFIG_HOME.name

# uv installs no bytecode. Without a cache, every process that a test starts would compile its imports again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# Each import of numpy would start threads that spin for a while. Nothing here multiplies matrices.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")

REPOSITORY = Path(__file__).resolve().parent.parent


def pytest_configure() -> None:
    """Importing the tests makes many objects and little garbage."""
    gc.set_threshold(200_000)


def pytest_collection_finish() -> None:
    """Each full garbage collection would otherwise visit all imported modules and collected tests."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000)


@pytest.fixture(scope="session")
def recorded_data() -> Path:
    """Folder of recorded market data, or a skip with the reason.

    Looked for at ``MARKET_RELAY_RECORDED_DATA`` and in ``../shared/data`` beside the checkout.
    """
    folder = Path(os.environ.get("MARKET_RELAY_RECORDED_DATA", REPOSITORY.parent / "shared" / "data"))
    if not folder.is_dir():
        pytest.skip(f"no recorded market data at {folder}; set MARKET_RELAY_RECORDED_DATA to its folder")
    return folder


@pytest.fixture(scope="session")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningKafka]:
    """One real Kafka broker for the whole test run; each test makes topics of its own."""
    broker = RunningKafka(tmp_path_factory.mktemp("kafka"))
    yield broker
    broker.close()


@pytest.fixture(scope="session")
def embedded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningLogServer]:
    """One ``relay eventlog`` for the whole test run, set up as under ``relay up``."""
    server = RunningLogServer(
        tmp_path_factory.mktemp("eventlog"), environment={"RELAY_EVENTLOG_AUTO_CREATE_TOPICS": "false"}
    )
    yield server
    server.close()


@pytest.fixture(scope="session")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[object, object]]:
    """One Spark session and its settings for the whole test run."""
    from tests.support.servers.spark import start_session

    session, settings = start_session(tmp_path_factory.mktemp("lake"))
    yield session, settings
    session.stop()


@pytest.fixture(scope="session")
def team_storage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[object]:
    """One PostgreSQL server and one S3 server for the whole test run."""
    from tests.support.servers.team_storage import running_team_storage

    with running_team_storage(tmp_path_factory.mktemp("team")) as storage:
        yield storage


@pytest.fixture
def team_tables(team_storage) -> Iterator[object]:
    """A catalog and a warehouse of the test's own on those servers, as ``TeamTables``."""
    with team_storage.new_tables() as tables:
        yield tables
