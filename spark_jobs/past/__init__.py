"""Stores the past trades that ingestors fetch on request (spec 0033)."""
