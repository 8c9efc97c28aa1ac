"""Captured exchange traffic: keeps the feeds' raw messages, and parses those and other captures into rows."""
