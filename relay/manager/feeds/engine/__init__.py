"""Decides which feeds run where, and when they move or restart. No I/O."""
