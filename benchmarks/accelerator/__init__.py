"""Benchmarks of the accelerator's rings, codecs, transports, log and Raft."""
