"""Fetches of past data and of market lists: they query an exchange and append the results to the event log."""
