"""Derives the platform's processes, with their commands and ports, from the settings."""
