"""Standing recordings."""
