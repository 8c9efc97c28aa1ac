"""Compares what recordings require with what is stored, plans fetches and reports problems. No I/O."""
