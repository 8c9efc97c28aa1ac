"""Benchmarks of live feeds and their recording."""
