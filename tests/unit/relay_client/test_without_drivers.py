"""The SDK alone is installed without database drivers."""

import subprocess
import sys

PROGRAM = """
import importlib, pkgutil, sys
sys.modules.update(dict.fromkeys(("sqlalchemy", "psycopg2", "pyiceberg_core")))
import relay_client
# These need other extras.
optional = ("relay_client.web", "relay_client.ccxt", "relay_client.connection.sbe_decoder")
for module in pkgutil.walk_packages(relay_client.__path__, "relay_client."):
    if not module.name.startswith(optional):
        importlib.import_module(module.name)
for name in ("decimal_columns", "digests", "merge", "receipts", "sized_bars", "trade_sums"):
    importlib.import_module(f"relay.tables.rows.{name}")

from relay.errors import SettingsError
from relay.protocol.v1.request_pb2 import ProbeReply
from relay_client.common.lake import Lake
try:
    with Lake(relay_client.ClientSettings(key="off")).reader(ProbeReply(catalog_uri="sqlite:///x", warehouse="/x")):
        pass
except SettingsError as error:
    print(error)
"""


def test_only_opening_the_tables_needs_them_and_names_the_extra():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert "install market-relay-client[tables]" in done.stdout, done.stderr
