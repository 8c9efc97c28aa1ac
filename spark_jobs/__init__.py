"""The Spark jobs: streams from the event log into the tables, batch jobs, imports and maintenance."""
