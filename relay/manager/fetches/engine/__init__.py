"""The life cycle of fetch jobs and of their requests. No I/O."""
