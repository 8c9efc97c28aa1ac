"""Triggers: registration, listing and their events."""
