"""Serves Spark's UI for reading only, and guards it against DNS rebinding (decision 0095).

Spark's own server answers to any ``Host``. So it listens on a random port and demands a token that only this proxy has.
"""

from __future__ import annotations

import base64
import hmac
import re
import secrets
import threading
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from urllib.parse import urlsplit

import structlog

from relay.observability.hosts import host_name, is_loopback
from relay.observability.status_server import BoundedServer
from spark_jobs.runtime.settings import JobSettings

__all__ = ["SparkUi", "open_ui", "refusal"]

_LOG = structlog.get_logger(__name__)
_FILTER = "org.apache.spark.ui.JWSFilter"
_OWN_UI_PROPERTIES = ("spark.ui.enabled", "spark.ui.port", "spark.ui.filters")
_PAGES = re.compile(
    r"/(jobs(/job)?|stages(/stage|/pool)?|storage(/rdd)?|executors|SQL(/execution)?|StreamingQuery(/statistics)?)?/?"
    r"|/static(/[\w-]+(\.[\w-]+)*)+"
    r"|/api/v1/(version|applications(/[\w-]+(/(jobs|stages|allexecutors|executors|allmiscellaneousprocess|sql)"
    r"(/\d+)*(/(taskTable|taskSummary|taskList))?)?)?)/?",
    re.ASCII,
)
"""The paths that are passed on. The environment, dumps, logs and the links that kill a job are not among them."""
_PASSED_HEADERS = ("Content-Type", "Location", "Cache-Control", "X-Frame-Options", "X-Content-Type-Options")
_TIMEOUT_S = 30


def refusal(authority: str, target: str) -> str:
    """Return why a request with this ``Host`` header and target is refused; empty if it is passed on."""
    host = host_name(authority)
    if host != "localhost" and not is_loopback(host):
        return "expected localhost or a loopback address in the Host header; from another machine, use an SSH tunnel"
    if not (_PAGES.fullmatch(target.partition("?")[0]) and target.isascii() and target.isprintable()):
        return "this page of Spark's UI is switched off, since it could show a secret or stop a job; go back to /jobs/"
    return ""


class SparkUi:
    """The proxy. It answers 503 until :meth:`connect` is called.

    Raises:
        OSError: the port cannot be bound.
    """

    def __init__(self, address: str, port: int) -> None:
        self._key = secrets.token_bytes(32)
        self._spark_address = ""
        ui = self

        class Handler(BaseHTTPRequestHandler):
            timeout = 5

            def do_GET(self) -> None:
                code, headers, body = ui._answer(self.headers.get("Host", ""), self.path)
                self.send_response(code)
                for name, value in headers.items():
                    self.send_header(name, value)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class names it so
                """Requests are not logged."""

        self._server = BoundedServer((address, port), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, name="spark-ui", daemon=True)
        self._thread.start()

    @property
    def url(self) -> str:
        """The page of the streaming queries, as a browser on this host reaches it."""
        return f"http://127.0.0.1:{self._server.server_address[1]}/StreamingQuery/"

    @property
    def spark_properties(self) -> dict[str, str]:
        """What the session needs to serve the UI to this proxy alone."""
        return {
            "spark.ui.enabled": "true",
            "spark.ui.port": "0",
            "spark.ui.filters": _FILTER,
            f"spark.{_FILTER}.param.secretKey": _base64url(self._key),
            "spark.ui.killEnabled": "false",
            "spark.ui.threadDumpsEnabled": "false",
            "spark.ui.heapHistogramEnabled": "false",
            "spark.ui.prometheus.enabled": "false",
            # A job's query is replaced after each failure, and Spark keeps a hundred of them by default.
            "spark.sql.streaming.ui.retainedQueries": "20",
            **dict.fromkeys(("spark.ui.retainedJobs", "spark.ui.retainedStages"), "100"),
            "spark.ui.retainedTasks": "1000",
        }

    def connect(self, spark_url: str) -> None:
        """Pass requests on to Spark's own server from now on."""
        self._spark_address = urlsplit(spark_url).netloc
        _LOG.info("spark_ui_served", url=self.url, spark_url=spark_url)

    def close(self) -> None:
        """Stop serving."""
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def _answer(self, authority: str, target: str) -> tuple[int, dict[str, str], bytes]:
        if reason := refusal(authority, target):
            return _text(403, reason)
        if not self._spark_address:
            return _text(503, "Spark is starting; try again in a moment")
        connection = HTTPConnection(self._spark_address, timeout=_TIMEOUT_S)
        try:
            # Spark builds its redirects from the Host header.
            connection.request("GET", target, headers={"Host": authority, "Authorization": f"Bearer {self._token()}"})
            answer = connection.getresponse()
            headers = {name: value for name in _PASSED_HEADERS if (value := answer.getheader(name))}
            return answer.status, headers, answer.read()
        except (OSError, HTTPException) as error:
            return _text(502, f"Spark does not answer ({error}); see relay status")
        finally:
            connection.close()

    def _token(self) -> str:
        """Return a JSON Web Signature (RFC 7515) without claims. Spark's filter checks only the signature."""
        signed = _base64url(b'{"alg":"HS256"}') + "." + _base64url(b"{}")
        return signed + "." + _base64url(hmac.digest(self._key, signed.encode(), "sha256"))


def open_ui(settings: JobSettings) -> SparkUi | None:
    """Start the proxy, unless the settings want none. The jobs run without it if its port is taken."""
    has_own_ui = any(name in settings.spark_properties for name in _OWN_UI_PROPERTIES)
    is_barred = settings.open_keys() is not None and not settings.spark_ui_with_keys
    if settings.spark_ui_port is None or has_own_ui or is_barred:
        return None
    try:
        return SparkUi(settings.spark_ui_address, settings.spark_ui_port)
    except OSError as error:
        _LOG.warning("spark_ui_not_served", port=settings.spark_ui_port, error=str(error))
        return None


def _text(code: int, message: str) -> tuple[int, dict[str, str], bytes]:
    return code, {"Content-Type": "text/plain; charset=utf-8"}, message.encode()


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
