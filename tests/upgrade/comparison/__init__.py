"""Compares the saved tables with what the simulated exchanges have served. It needs no running platform."""
