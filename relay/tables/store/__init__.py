"""New rows: which of them a table lacks, and their files."""
