"""Remembers the windows in which a step of maintenance has found no work.

A manifest never changes, so the manifest list alone tells whether a window is still as it was (decision 0084).
"""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from pathlib import Path

from relay import __version__
from relay.tables.commits.windows import ManifestWindow

__all__ = ["SettledWindows"]


class SettledWindows:
    """Remembers the time windows of each table in which a maintenance step has found no work.

    ``basis`` is any other input that decides a step's work. It must have a stable ``repr``.

    Args:
        journal: a file that preserves the remembered windows across a restart. If it is lost, each window is checked
            once more.
    """

    def __init__(self, journal: Path | None = None) -> None:
        self._journal = journal
        self._digests = {} if journal is None else _read_journal(journal)

    def has(self, step: str, window: ManifestWindow, basis: object = None) -> bool:
        """Return whether a step can skip a window."""
        return self._digests.get(_journal_key(step, window)) == _digest(window, basis)

    def add(self, step: str, window: ManifestWindow, basis: object = None) -> None:
        """Record that a step has no work in a window. An open window is not recorded, as work may become due later."""
        if window.is_closed:
            self._digests[_journal_key(step, window)] = _digest(window, basis)
            self._save_journal()

    def _save_journal(self) -> None:
        if self._journal is None:
            return
        draft = self._journal.with_suffix(".draft")
        with suppress(OSError):
            draft.parent.mkdir(parents=True, exist_ok=True)
            draft.write_text(json.dumps(self._digests))
            draft.replace(self._journal)


def _journal_key(step: str, window: ManifestWindow) -> str:
    return f"{window.table}/{window.number}/{step}"


def _digest(window: ManifestWindow, basis: object) -> str:
    # Include the version, because another release may find work where this one finds none.
    state = __version__, basis, sorted(one.manifest_path for one in window.manifests)
    return hashlib.blake2b(repr(state).encode(), digest_size=16).hexdigest()


def _read_journal(journal: Path) -> dict[str, str]:
    try:
        return dict(json.loads(journal.read_text()))
    except OSError, ValueError, TypeError:
        return {}
