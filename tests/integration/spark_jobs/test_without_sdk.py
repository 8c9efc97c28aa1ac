"""The extra `spark` does not install the SDK."""

import subprocess
import sys

LOAD_ALL = """
import importlib, pkgutil, sys
sys.modules["relay_client"] = None
import spark_jobs
for module in pkgutil.walk_packages(spark_jobs.__path__, "spark_jobs."):
    importlib.import_module(module.name)
from relay.cli import main
main()
"""


def test_every_module_of_the_jobs_loads_and_an_import_can_be_undone(tmp_path):
    config = tmp_path / "relay.toml"
    config.write_text(f'[job]\ncatalog_uri = "sqlite:///{tmp_path}/catalog.db"\nwarehouse = "file://{tmp_path}/lake"\n')
    command = [sys.executable, "-c", LOAD_ALL, "import", "--undo", "a.csv", "--config", config]
    ran = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, check=False)
    assert "nothing that matches is imported" in ran.stderr
