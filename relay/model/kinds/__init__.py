"""Data kinds: one folder for each, and the registry from which topics, tables and calls are derived (decision 0074)."""
