"""Benchmarks of fetching, importing, reading and verifying stored data."""
