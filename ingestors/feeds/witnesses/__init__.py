"""Tells mute channels of quotes and books from quiet markets (decision 0076)."""
