"""Registered triggers, and their publication to the Spark jobs."""
