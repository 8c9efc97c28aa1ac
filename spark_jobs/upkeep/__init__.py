"""Upkeep of the tables and the log: compaction, expiry, deletion, backup and restore."""
