"""Converts a file's cells to exact numbers, times and sides."""
