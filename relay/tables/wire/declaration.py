"""The decorator that declares a read, and what the client and the reader process derive from a declaration."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from functools import wraps
from typing import TYPE_CHECKING, Any, ParamSpec

from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.read_pb2 import ReadPart, ReadRequest
from relay.tables.wire.arguments import ArgumentCodec, argument_codec
from relay.tables.wire.results import ResultCodec, TableReply

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["DECLARED_READS", "DeclaredRead", "PageBy", "ReadSender", "TickerScope", "reads_for", "served"]

P = ParamSpec("P")


class TickerScope(Enum):
    """Which tickers a read concerns, and so how the reader process applies a user's ticker list."""

    ONE = auto()
    SEVERAL = auto()
    """The read names several ``tickers``, and the user's ticker list must allow all of them."""
    ONE_OR_ALL = auto()
    """Like ``ONE`` if the request names a ticker, and otherwise like ``ALL``."""
    ALL = auto()
    """The read covers all tickers, so a user with a restricted ticker list is refused."""
    ALLOWED = auto()
    """The local method gets the user's list as ``allowed``, and leaves out other tickers."""
    NONE = auto()


class PageBy(Enum):
    """What the reader process counts when it cuts a range into pages."""

    NOTHING = auto()
    BARS = auto()
    BAR_STARTS = auto()
    BARS_OF_ALL_PERIODS = auto()
    VERDICTS = auto()
    ROWS = auto()
    ROW_NUMBERS = auto()


class ReadSender:
    """The base of a class that declares reads. A subclass overrides either the reads or :meth:`send`."""

    def send(self, request: ReadRequest, *, is_one_page: bool) -> tuple[pa.Table, ReadPart]:
        """Ask a reader process, and return the rows and the first page's header."""
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class DeclaredRead[R]:
    """A method's name and arguments, with the options of :func:`served`."""

    name: str
    arguments: Mapping[str, ArgumentCodec]
    kind: ReadRequest.Kind
    result: ResultCodec[R]
    scope: TickerScope
    page_by: PageBy
    when: Callable[[ReadRequest], bool]
    constants: Mapping[str, Any]
    if_unsupported: Callable[[Mapping[str, Any]], R] | None

    def call_remote(self, sender: ReadSender, arguments: Mapping[str, Any]) -> R:
        """Run the client's side: encode the arguments, send the request and decode the reply."""
        fields = dict(self.constants)
        for name, codec in self.arguments.items():
            fields |= codec.encode(arguments[name])
        request = ReadRequest(kind=self.kind, takes_new_columns=True, **fields)
        try:
            # A caller that chooses the size of a page also asks for the next page itself.
            rows, header = sender.send(request, is_one_page="page_rows" in fields)
        except PeerError as error:
            if error.code != ErrorCode.NOT_IMPLEMENTED or self.if_unsupported is None:
                raise
            return self.if_unsupported(arguments)
        return self.result.decode(TableReply(rows, header, arguments))

    def call_local(self, tables: object, request: ReadRequest, header: ReadPart) -> pa.Table:
        """Run the reader's side: decode the arguments, call the local method and encode its result."""
        arguments = {name: codec.decode(request) for name, codec in self.arguments.items()}
        if self.scope is TickerScope.ALLOWED:
            arguments["allowed"] = list(request.allowed)
        return self.result.encode(getattr(tables, self.name)(**arguments), header)


DECLARED_READS: list[DeclaredRead[Any]] = []
"""Filled by ``relay.tables.port``, which the package ``relay.tables`` always imports."""


def reads_for(request: ReadRequest) -> list[DeclaredRead[Any]]:
    """Return the reads whose results make up the reply to a request. They have the same scope and paging.

    Raises:
        PeerError: NOT_IMPLEMENTED; the request's kind is unknown.
    """
    reads = [read for read in DECLARED_READS if read.kind == request.kind and read.when(request)]
    if not reads:
        raise PeerError(f"unknown kind of read {request.kind}; upgrade the reader", code=ErrorCode.NOT_IMPLEMENTED)
    return reads


def served[R](
    kind: ReadRequest.Kind,
    result: ResultCodec[R],
    *,
    scope: TickerScope = TickerScope.ONE,
    page_by: PageBy = PageBy.NOTHING,
    when: Callable[[ReadRequest], bool] = lambda _: True,
    constants: Mapping[str, Any] | None = None,
    codecs: Mapping[str, ArgumentCodec] | None = None,
    if_unsupported: Callable[[Mapping[str, Any]], R] | None = None,
) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Declare a method as a read that the reader process serves. Its body becomes the remote call.

    Args:
        when: selects this read among several of one kind.
        constants: fields that each of its requests has.
        codecs: by parameter, for arguments that do not travel as their name implies.
        if_unsupported: given the arguments, returns the result to use if the reader is older than this read.
    """

    def declare(method: Callable[P, R]) -> Callable[P, R]:
        signature = inspect.signature(method)
        _, *parameters = signature.parameters
        arguments = {name: argument_codec(name) for name in parameters} | dict(codecs or {})
        read = DeclaredRead(
            method.__name__, arguments, kind, result, scope, page_by, when, constants or {}, if_unsupported
        )
        DECLARED_READS.append(read)

        @wraps(method)
        def call(*args: P.args, **kwargs: P.kwargs) -> R:
            bound = signature.bind(*args, **kwargs)
            bound.apply_defaults()
            return read.call_remote(bound.arguments["self"], bound.arguments)

        return call

    return declare
