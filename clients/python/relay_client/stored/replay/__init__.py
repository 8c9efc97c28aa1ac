"""The reads of a replay."""
