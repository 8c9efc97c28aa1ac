"""Write the extra ``tested`` of pyproject.toml. ``make lock`` runs it, with the server's requirements as its input.

The input only names the packages. Their versions and markers are those of requirements.lock.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Collection
from pathlib import Path

__all__ = ["with_tested_extra"]

_ROOT = Path(__file__).resolve().parent
_PIN = re.compile(r"^([\w.-]+)(==[^\\\n]+)", re.MULTILINE)
_EXTRA = re.compile(r"^tested = \[\n.*?^\]$", re.MULTILINE | re.DOTALL)


def with_tested_extra(pyproject: str, lock: str, names: Collection[str]) -> str:
    """Return the text of pyproject.toml with the named packages pinned as in the lock."""
    pins = [name + rest.rstrip() for name, rest in _PIN.findall(lock) if name in names]
    lines = "".join(f'  "{requirement}",\n' for requirement in ["market-relay[all]", *pins])
    return _EXTRA.sub(f"tested = [\n{lines}]", pyproject)


def _main() -> None:
    names = {name for name, _ in _PIN.findall(sys.stdin.read())}
    if not names:
        raise SystemExit("expected the server's requirements as input, found none; run make lock")
    pyproject = _ROOT / "pyproject.toml"
    lock = _ROOT / "requirements.lock"
    pyproject.write_text(with_tested_extra(pyproject.read_text(), lock.read_text(), names))


if __name__ == "__main__":
    _main()
