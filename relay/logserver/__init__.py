"""The log server process: ``relay eventlog``."""
