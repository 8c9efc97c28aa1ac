"""Witnesses that compare stored rows with what came by another way. No I/O."""
