"""Reads of one version of a table: its rows, and what they prove."""
