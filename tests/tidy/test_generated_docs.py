"""The generated reference pages are current."""

import json
import subprocess
import sys
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"


def test_the_generated_pages_are_not_stale():
    # In its own process, because click caches a command's help option from the first test that invokes it.
    code = "import generate, json; print(json.dumps(generate.pages()))"
    pages = json.loads(subprocess.check_output([sys.executable, "-c", code], cwd=DOCS))
    stale = [name for name, text in pages.items() if (DOCS / name).read_text(encoding="utf-8") != text]
    assert not stale, "run `make docs`"
