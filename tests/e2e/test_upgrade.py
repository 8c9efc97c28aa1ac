"""A running platform of 0.5.0 is upgraded with `relay restart`, and then switched to bundles."""

import shutil
from contextlib import closing

import pytest

from benchmarks.release import install_release
from relay.eventlog.access import read_range
from relay.eventlog.bundles import BUNDLE_PREFIX
from relay.eventlog.kafka import KafkaEventLog
from relay.model.kinds.registry import TICK
from tests.e2e.conftest import drive_busy_markets
from tests.e2e.test_restart import _losing_nothing, _recorded
from tests.support.platform import Platform

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(1_800)]


def _restart(platform):
    done = platform.command("restart", deadline_s=800)
    assert done.returncode == 0, done.stdout + done.stderr


def _has_bundles(platform):
    with closing(KafkaEventLog(f"127.0.0.1:{platform.ports['kafka']}", client_id="test")) as log:
        ends = dict(enumerate(log.end_offsets(TICK.log_topic)))
        return any(one.value.startswith(BUNDLE_PREFIX) for one in read_range(log, TICK.log_topic, starts={}, ends=ends))


def test_the_log_keeps_its_form_until_the_switch_and_nothing_is_missing_or_doubled(tmp_path):
    release = install_release(tmp_path / "release", "96f25baf")
    if release is None:
        pytest.skip("the clone lacks the release's commit")
    # The release runs with this checkout's accelerator, whose lanes it cannot use.
    settings = {"RELAY_INGESTOR_NATIVE_TICKS": "false", "RELAY_JOB_TOPIC_PARTITIONS": "1"}
    with pytest.MonkeyPatch.context() as patch:
        drive_busy_markets(patch)
        for name, value in (release | settings).items():
            patch.setenv(name, value)
        platform = Platform(tmp_path / "data", "--event-log", "embedded")
    with closing(platform), _recorded(platform) as client:
        with _losing_nothing(client):
            # Without the release on their path, new processes run this checkout.
            shutil.rmtree(release["PYTHONPATH"])
            _restart(platform)
            assert not _has_bundles(platform)
            (platform.folder / "tick-records").write_text("bundled\n")
            _restart(platform)
        assert _has_bundles(platform)
