"""Market lists and 24 h statistics."""
