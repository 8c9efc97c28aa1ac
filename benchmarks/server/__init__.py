"""Benchmarks of a whole server: its start, its memory, and a data folder that is a year old."""
