"""Slots, leases and the progress reported to the manager."""
