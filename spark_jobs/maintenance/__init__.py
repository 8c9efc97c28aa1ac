"""Table maintenance: compaction, snapshot expiry and orphan removal."""
