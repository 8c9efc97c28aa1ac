"""Keeps what comparisons of exchanges read: the mapping of assets, the recorded time and the minute summaries."""
