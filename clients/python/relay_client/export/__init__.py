"""Stored data as files for other programs."""
