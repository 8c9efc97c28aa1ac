"""Trigger patterns: validation and compilation, shared by the SDK, the manager and the triggers job."""
