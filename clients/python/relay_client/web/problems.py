"""Errors of the API: one JSON shape, with the field at fault."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel
from starlette.exceptions import HTTPException

from relay.access.redaction import redact
from relay.errors import PeerError, RelayError, RetryableError, SettingsError

__all__ = ["ApiError", "Problem", "api_error", "attribute_errors_to_parameter"]

_MESSAGE_MAX = 600
_UNKNOWN = {"UNKNOWN_SYMBOL", "UNKNOWN_EXCHANGE"}


class Problem(BaseModel):
    """The body of every error response."""

    code: str
    message: str
    field: str | None = None


class ApiError(Exception):
    """Ends a request with a status code and a :class:`Problem`."""

    def __init__(self, status: int, code: str, message: str, field: str | None = None) -> None:
        super().__init__(message)
        # JSON input may hold lone surrogates, which UTF-8 cannot encode.
        text = redact(message)[:_MESSAGE_MAX].encode(errors="replace").decode()
        self.status = status
        self.problem = Problem(code=code, message=text, field=field)

    def response(self) -> JSONResponse:
        headers = {401: {"WWW-Authenticate": "Bearer"}, 429: {"Retry-After": "1"}}.get(self.status)
        return JSONResponse(self.problem.model_dump(), self.status, headers)


@contextmanager
def attribute_errors_to_parameter(name: str) -> Iterator[None]:
    """Convert SDK errors in the block into API errors that name this parameter."""
    try:
        yield
    except RelayError as error:
        raise api_error(error, name) from error


def api_error(error: Exception, field: str | None = None) -> ApiError:
    """Translate an error of the SDK or the framework."""
    if isinstance(error, ApiError):
        return error
    if isinstance(error, RequestValidationError):
        first = error.errors()[0]
        name = [part for part in first["loc"] if isinstance(part, str)][-1][:64]
        return ApiError(400, "INVALID_REQUEST", f"{name}: {first['msg']}", name)
    if isinstance(error, HTTPException):
        return ApiError(error.status_code, "INVALID_REQUEST", f"{error.detail}; see /api/openapi.json")
    code = str(getattr(error, "code", "INTERNAL"))
    if code in ("DENIED", "QUOTA"):
        return ApiError(403 if code == "DENIED" else 429, code, str(error))
    is_refusal = isinstance(error, SettingsError | PeerError) and code.startswith(("INVALID", "UNSUPPORTED"))
    if code in _UNKNOWN or is_refusal:
        field = "period" if "PERIOD" in code and field != "topic" else field
        return ApiError(400 if is_refusal else 404, code, str(error), field)
    return ApiError(
        429 if code == "OVERLOADED" else 503 if isinstance(error, RetryableError) else 502, code, str(error)
    )
