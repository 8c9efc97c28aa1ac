"""Keeps the raw messages of the live feeds for a while, and parses them again (decision 0086)."""
