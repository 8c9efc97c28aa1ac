"""Compares stored rows with other sources of the same data (witnesses), and stores a verdict for each day."""
