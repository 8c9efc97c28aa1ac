"""Checks and columnar decoding of logged ticks, shared by the sink, bars and triggers."""
