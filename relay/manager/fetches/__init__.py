"""The manager's part of fetches: it compares unfinished jobs with the tables and the log."""
