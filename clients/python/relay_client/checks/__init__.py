"""Checks of stored data against other sources."""
