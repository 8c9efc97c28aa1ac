"""What all Spark jobs share: settings, session, log source and state snapshots."""
