"""Subscriptions to live data, and replays of stored data with the same interface."""
