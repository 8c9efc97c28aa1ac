"""The reader: serves the tables as Arrow, so that clients need no storage credentials."""
