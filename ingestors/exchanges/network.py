"""Network code shared by REST, sockets and ccxt: trusted certificate authorities, and the texts of failures."""

from __future__ import annotations

import os
import re
import socket
import ssl
from collections.abc import Iterator
from functools import cache
from urllib.parse import urlsplit

import certifi

from relay.errors import SettingsError

__all__ = ["USER_AGENT", "describe_failure", "trust_store", "without_credentials"]

USER_AGENT = "market-relay"
_CAUSES_MAX = 8
_CERTIFICATE_ADVICE = (
    "if a proxy inspects TLS, add its authority to the system's store or name it in SSL_CERT_FILE; check the clock"
)
_FIREWALL_ADVICE = "check the URL and the firewall, or set ingestor.proxy_url (or HTTPS_PROXY)"
_PROXY_ADVICE = "check the proxy's address and credentials in ingestor.proxy_url (or HTTPS_PROXY)"


def trust_store() -> ssl.SSLContext:
    """Return a context that trusts SSL_CERT_FILE and SSL_CERT_DIR if set, else the system's store and certifi.

    Raises:
        SettingsError: SSL_CERT_FILE holds no certificates.
    """
    return _trust_store(os.environ.get("SSL_CERT_FILE") or None, os.environ.get("SSL_CERT_DIR") or None)


@cache
def _trust_store(file: str | None, folder: str | None) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=file, capath=folder)
    except OSError as error:
        raise SettingsError(f"expected PEM certificates in SSL_CERT_FILE ({file}), got: {error}") from error
    if file is None and folder is None:
        context.load_verify_locations(certifi.where())
    return context


def without_credentials(text: str) -> str:
    """Return a text without the user names and passwords of its URLs."""
    return re.sub(r"//[^\s/]*@", "//", text)


def describe_failure(error: BaseException, url: str, proxy: str | None) -> str:
    """Return ``HOST: cause; remedy`` for a connection that failed without an HTTP answer."""
    place = urlsplit(url).netloc.rpartition("@")[2]
    if proxy:
        place += f" through the proxy {urlsplit(proxy).netloc.rpartition('@')[2]}"
    cause = f"{type(error).__name__} {error}".strip()[:200]
    remedy = _PROXY_ADVICE if proxy else _FIREWALL_ADVICE
    for one in _exception_chain(error):
        if isinstance(one, ssl.SSLCertVerificationError):
            return f"{place}: its certificate is not trusted ({one.verify_message}); {_CERTIFICATE_ADVICE}"
        if isinstance(one, socket.gaierror):
            return f"{place}: the name cannot be resolved ({one.strerror}); {remedy}"
        if isinstance(one, TimeoutError):
            cause = f"{type(error).__name__}, timed out"
        elif isinstance(one, OSError) and one.errno and not isinstance(one, ssl.SSLError):
            cause = f"{type(error).__name__}, {os.strerror(one.errno).lower()}"
    return without_credentials(f"{place}: {cause}; {remedy}")


def _exception_chain(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(_CAUSES_MAX):
        if error is None:
            return
        yield error
        error = error.exceptions[-1] if isinstance(error, BaseExceptionGroup) else error.__cause__ or error.__context__
