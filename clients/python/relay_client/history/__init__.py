"""Stored data: history requests, bars and ticks read from the tables."""
