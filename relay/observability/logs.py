"""Logging of applications: structlog, JSON lines in production and a console on a terminal."""

from __future__ import annotations

import logging
import sys
import threading
import traceback

import structlog

from relay.access.redaction import redact

__all__ = ["configure_logging"]

_VERBOSE_LIBRARIES = ("httpx", "httpcore", "py4j", "aiohttp.access", "pyiceberg")
"""Libraries that log every request. Only their warnings and errors are logged, since counters track requests."""


class _RedactingFormatter(structlog.stdlib.ProcessorFormatter):
    """Masks secrets in the finished line, whichever library wrote it."""

    def format(self, record: logging.LogRecord) -> str:
        return redact(super().format(record))


def _print_uncaught(_kind: object, error: BaseException, _traceback: object) -> None:
    sys.stderr.write(redact("".join(traceback.format_exception(error))))


def _print_uncaught_in_thread(failure: threading.ExceptHookArgs) -> None:
    if failure.exc_value is not None and failure.exc_type is not SystemExit:
        sys.stderr.write(f"Exception in thread {threading.current_thread().name}:\n")
        _print_uncaught(None, failure.exc_value, None)


def configure_logging(*, process: str, level: str = "INFO") -> None:
    """Configure structlog and the standard logger for one process; events go to standard error.

    Args:
        process: name of the process, bound to every event.
        level: DEBUG, INFO, WARNING or ERROR.
    """
    shared: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.StackInfoRenderer(),
        structlog.processors.format_exc_info,
    ]
    terminal = sys.stderr.isatty()
    renderer: structlog.typing.Processor = (
        structlog.dev.ConsoleRenderer() if terminal else structlog.processors.JSONRenderer()
    )
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(
        _RedactingFormatter(
            foreign_pre_chain=shared,
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, renderer],
        )
    )
    sys.excepthook = _print_uncaught
    if threading.excepthook is threading.__excepthook__:
        threading.excepthook = _print_uncaught_in_thread
    logging.captureWarnings(capture=True)
    logging.basicConfig(handlers=[handler], level=level, force=True)
    for name in _VERBOSE_LIBRARIES:
        logging.getLogger(name).setLevel(max(logging.WARNING, logging.getLevelNamesMapping()[level]))
    structlog.configure(
        processors=[*shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.make_filtering_bound_logger(logging.getLevelNamesMapping()[level]),
        cache_logger_on_first_use=True,
    )
    structlog.contextvars.bind_contextvars(process=process)
