"""The matcher, without Spark, clock or I/O. Batching and arrival order do not change its matches."""
