"""The client of a log server."""

from relay_accel.log.remote.client import RemoteLog

__all__ = ["RemoteLog"]
