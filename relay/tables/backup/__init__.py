"""Copies of the tables, and tables that have moved or lost their catalog."""
