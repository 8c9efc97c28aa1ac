"""Programs from the package index, each in an environment of its own."""

import os
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path


@cache
def installed(package, interpreter=sys.executable):
    """Return the Python of an environment with the package. MARKET_RELAY_PROGRAMS names a folder that keeps them."""
    folder = Path(os.environ.get("MARKET_RELAY_PROGRAMS") or tempfile.gettempdir(), f"market-relay-{package}")
    uv, python = Path(sys.executable).with_name("uv"), folder / "bin" / "python"
    subprocess.run([uv, "venv", "-q", "--allow-existing", "--python", interpreter, folder], check=True)
    subprocess.run([uv, "pip", "install", "-q", "--python", python, package], check=True)
    return python
