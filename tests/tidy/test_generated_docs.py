"""The generated reference pages are current."""

import json
import re
import subprocess
import sys
from pathlib import Path

from relay.model.exchanges import EXCHANGES

DOCS = Path(__file__).resolve().parents[2] / "docs"


def test_the_generated_pages_are_not_stale():
    # In its own process, because click caches a command's help option from the first test that invokes it.
    code = "import generate, json; print(json.dumps(generate.pages()))"
    pages = json.loads(subprocess.check_output([sys.executable, "-c", code], cwd=DOCS))
    stale = [name for name, text in pages.items() if (DOCS / name).read_text(encoding="utf-8") != text]
    assert not stale, "run `make docs`"


def test_the_readme_names_the_exchanges_that_real_traffic_has_tested():
    rows = re.findall(r"(?m)^\| ([A-Z]+)\b[^|]* \| ((?:recorded|stand-in) .*)", (DOCS / "support.md").read_text())
    recorded = {name for name, cells in rows if "recorded" in cells}
    readme = " ".join((DOCS.parent / "README.md").read_text().split())
    lists = re.search(r"real traffic of (.*), for \[.*?\)\. (.*?) were tested only", readme).groups()
    named = [{re.sub(r"\W", "", name).upper() for name in re.split(", | and ", one)} for one in lists]
    assert named == [recorded, {name for name, _ in rows} - recorded]


def test_the_manual_names_the_exchanges_whose_volumes_may_be_floats():
    [cell] = re.findall(r"(?m)^\| (.*), ccxt \| Volumes may be", (DOCS / "verify.md").read_text())
    named = {re.sub(r"\W", "", name).upper() for name in cell.split(", ")}
    assert named == {name for name, facts in EXCHANGES.items() if facts.candles.has_float_volumes}
