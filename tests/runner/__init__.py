"""Runs the tiers of tests in lanes, and records what each file costs."""
