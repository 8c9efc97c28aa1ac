"""Batch work on the stored rows, which the commands of ``relay job`` and the library ``spark_jobs.lake`` share."""
