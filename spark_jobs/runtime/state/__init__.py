"""Snapshots of the state of the bars and triggers jobs."""
