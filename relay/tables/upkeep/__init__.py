"""What changes stored files afterwards: compaction, expiry and deletion."""
