"""Stored order books."""
