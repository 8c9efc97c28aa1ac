"""Secrets come from files, and appear in no output."""

import os
import subprocess
import sys
from urllib.parse import quote_plus

import pytest

from relay.access.key_file import KeyFile
from relay.access.redaction import redact, remember_secret
from relay.errors import RelayError, RetryableError
from relay_client.web.problems import api_error
from tests.support.keys import ROOT_PASSWORD
from tests.support.platform import RELAY
from tests.support.servers.reader import remote_tables, running_reader
from tests.support.stored.lake import lake_in

SECRET = 'planted"s3cr3t\\value'
CARELESS = """
import logging, structlog, threading, warnings
from relay.config import load_settings
from relay.manager.settings import ManagerSettings
from relay.observability import Counters, StatusServer, configure_logging
from relay.supervisor.children import get_json
configure_logging(process="test")
settings = load_settings(ManagerSettings)
leak = [settings.log_options(), settings.spark_log_options(), settings.catalog_uri, settings.catalog_properties]
assert str(leak).count("s3cr3t") == 4
logging.getLogger("library").error("%s", leak)
structlog.get_logger().error("own", leak=leak)
server = StatusServer(address="127.0.0.1", port=0, counters=Counters(), status=lambda: {"error": leak})
print(settings, get_json(f"http://127.0.0.1:{server.port}/status"))
warnings.warn(str(leak))
def fail():
    raise RuntimeError(leak)
thread = threading.Thread(target=fail)
thread.start()
thread.join()
fail()
"""


def test_planted_secrets_are_masked_even_where_code_prints_them(tmp_path):
    values = {
        "WAREHOUSE": "file:///unused",
        "LOG_SECURITY_PROTOCOL": "SASL_SSL",
        "LOG_USER": "manager",
        "LOG_PASSWORD": "overridden",
    }
    for name, text in {
        "LOG_PASSWORD": SECRET,
        "CATALOG_URI": "postgresql://lake:db%2Fs3cr3t@127.0.0.1/lake",
        "CATALOG_PROPERTIES": '{"s3.secret-access-key": "store-s3cr3t"}',
    }.items():
        (tmp_path / name).write_text(text + "\n")
        values[f"{name}_FILE"] = str(tmp_path / name)
    environment = os.environ | {f"RELAY_MANAGER_{name}": value for name, value in values.items()}
    for command, masks in (([sys.executable, "-c", CARELESS], 24), ([*RELAY, "config", "manager", "--json"], 3)):
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert "s3cr3t" not in done.stdout + done.stderr
        assert (done.stdout + done.stderr).count("***") >= masks, done.stderr


def test_no_key_or_password_is_in_logs_status_table_or_audit(relay):
    files = [*relay.folder.glob("*.log"), relay.keys.folder.table_path, *relay.keys.path.glob("audit/*")]
    output = str([relay.status(), relay.status("manager_status"), *(path.read_text() for path in files)])
    keys = [KeyFile.read(path) for path in relay.keys.path.glob("parts/*.key")]
    assert all(key.public in output for key in keys)
    assert not [
        text for key in keys for text in (key.secret, key.password, ROOT_PASSWORD) if text in output + repr(key)
    ]


def test_a_secret_is_masked_in_a_query_and_between_quotes():
    remember_secret(secret := "it's a s3cr3t")
    assert "s3cr3t" not in redact(quote_plus(secret) + repr(f'password="{secret}"'))


def test_errors_that_the_reader_and_the_web_pass_on_are_masked(tmp_path, monkeypatch):
    error = RetryableError("cannot open postgresql://lake:s3cr3t@127.0.0.1/lake", code="STORAGE")

    def fail(*_):
        raise error

    monkeypatch.setattr("relay.reader.scans.scan", fail)
    with (
        running_reader(lake_in(tmp_path)) as at,
        remote_tables(at, request_timeout_seconds=1) as remote,
        pytest.raises(RelayError) as raised,
    ):
        remote.bars_snapshot_id()
    assert ["lake:***@" in text for text in (str(raised.value), api_error(error).problem.message)] == [True, True]
