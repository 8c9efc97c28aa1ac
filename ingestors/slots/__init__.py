"""Offers work slots to the manager, and runs the jobs that it assigns."""
