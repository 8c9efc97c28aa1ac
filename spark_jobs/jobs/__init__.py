"""The entry point for spark-submit."""
