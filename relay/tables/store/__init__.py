"""Stores new rows. :func:`relay.tables.store.write.store` is the entry point, and ``commit.py`` completes it."""
