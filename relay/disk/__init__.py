"""Disk space of a data folder: its usage, its budget, and who may write when it is nearly full."""
