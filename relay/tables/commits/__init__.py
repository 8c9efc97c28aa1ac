"""Iceberg's manifests and snapshots: how a change becomes a commit."""
