"""Errors that the Python side of the log raises."""

from relay_accel._native import ArgumentError

__all__ = ["invalid"]


def invalid(text: str, *, code: str = "INVALID_ARGUMENT") -> ArgumentError:
    """Return the error for a wrong argument."""
    error = ArgumentError(text)
    error.code = code
    return error
