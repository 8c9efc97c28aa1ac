"""Stored quotes: their clocks, their samples, and their join with trades."""
