"""Batch jobs in Spark SQL over the stored ticks: rebuilding bars, and auditing them against candles."""
