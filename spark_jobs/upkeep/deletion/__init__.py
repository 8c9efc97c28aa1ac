"""Deleting stored data: by command, and by retention."""
