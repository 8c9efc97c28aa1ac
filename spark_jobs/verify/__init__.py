"""Verifies stored days on the server: each finished day automatically, and long ranges on Spark."""
