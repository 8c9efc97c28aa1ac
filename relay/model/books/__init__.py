"""Order books: their levels, and how updates are numbered and encoded (decision 0076)."""
