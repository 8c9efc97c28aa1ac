"""Several managers that share one job table through Raft. Needs the accelerator."""
