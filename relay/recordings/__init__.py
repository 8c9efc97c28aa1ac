"""Reads files of recorded bars and trades, for ``relay import`` and ``relay up --replay``; see ``docs/files.md``."""
