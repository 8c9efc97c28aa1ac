"""Writes ``api.md`` from the SDK's signatures and docstrings, and ``errors.md`` from the error classes and codes."""

from __future__ import annotations

import ast
import enum
import inspect
import re
from annotationlib import get_annotations
from collections.abc import Iterator
from functools import cached_property
from itertools import pairwise
from typing import Any

import relay_client
from relay import errors
from relay.protocol.codes import ErrorCode
from relay_client.fetches.api import AsyncFetches, Fetches
from relay_client.pattern_builder import BarField, SeriesSubject, Subject
from relay_client.recordings.api import AsyncRecordings, Recordings

__all__ = ["api_page", "errors_page"]

_SECTION = re.compile(r"^(Args|Attributes|Raises|Returns|Yields):\n((?:(?: {4}.*)?\n)+)", re.MULTILINE)
# A member keeps its class; without it, "see Subscription.add" would point at the method that says so.
_ROLE = re.compile(r":\w+:`~?(?:[a-z_]\w*\.)*([^`]+)`")
_FIRST = ("Client", "AsyncClient")
_RETURNED = (AsyncFetches, AsyncRecordings, BarField, Fetches, Recordings, SeriesSubject, Subject)
"""Not exported, but users call their methods, such as those of ``client.recordings``, ``when(…)`` and ``CLOSE``."""
_USUAL_CALLS = {
    "history": "get bars",
    "ticks": "get stored or past trades, also with their quotes and markouts",
    "quotes": "get stored quotes",
    "book": "get an order book, now or at a past time",
    "book_samples": "get stored books at regular times",
    "subscribe": "follow live trades, quotes or bars",
    "replay": "play stored data as if it were live",
    "batches": "read a range that does not fit into memory",
    "sql": "query the tables",
    "symbols": "find markets",
    "inventory": "list what is stored, and what is missing",
    "recordings.add": "start a recording",
}
_OURS = ("relay_client", "relay.")


def api_page() -> Iterator[str]:
    """Yield the page's paragraphs."""
    yield "## The usual calls"
    yield "Open a client with `with Client() as client:`. `AsyncClient` has the same calls."
    rows = (f"| {task} | [`client.{call}`](#{_anchor(call)}) |" for call, task in _USUAL_CALLS.items())
    yield "\n".join(["| to | call |", "|---|---|", *rows])
    yield "Below is everything that `relay_client` exports, and the objects it returns. `help()` has the same texts."
    described: dict[object, str] = {}
    values = {name: getattr(relay_client, name) for name in relay_client.__all__}
    values |= {kind.__name__: kind for kind in _RETURNED}
    for name in [*_FIRST, *sorted(set(values) - set(_FIRST), key=str.lower)]:
        value = values[name]
        yield f"## {name}"
        if inspect.isclass(value):
            yield from _class(name, value, described)
        elif inspect.isfunction(value):
            yield from _function(name, value)
        elif arguments := getattr(value, "__args__", ()):
            names = (getattr(one, "__name__", one) for one in arguments)
            yield f"One of {', '.join(f'`{one}`' for one in names)}."
        else:
            yield _text(type(value))


def _anchor(call: str) -> str:
    return call.replace(".", "") if "." in call else f"client{call}"


def errors_page() -> Iterator[str]:
    """Yield the page's paragraphs."""
    yield "Every error has a `code`, and a message that says what was expected and what to do."
    yield "## Exceptions"
    yield "They are in `relay.errors`."
    classes = (one for one in vars(errors).values() if inspect.isclass(one) and issubclass(one, errors.RelayError))
    yield _table("class", {one.__name__: _text(one).partition("\n\n")[0] for one in classes})
    yield "## Codes"
    yield "A code is also the `error_code` of an outcome, and the reason for a missing range."
    yield _table("code", _member_texts(ErrorCode))


def _table(head: str, meanings: dict[str, str]) -> str:
    rows = (f"| `{name}` | {' '.join(text.split())} |" for name, text in meanings.items())
    return "\n".join([f"| {head} | meaning |", "|---|---|", *rows])


def _member_texts(kind: type[enum.Enum]) -> dict[str, str]:
    body = ast.parse(inspect.getsource(kind)).body[0].body  # type: ignore[attr-defined]
    texts = {
        ast.unparse(member.targets[0]): _markdown(ast.literal_eval(after.value))
        for member, after in pairwise(body)
        if isinstance(member, ast.Assign) and isinstance(after, ast.Expr)
    }
    return {name: texts[name] for name in kind.__members__}


def _class(name: str, kind: type, described: dict[object, str]) -> Iterator[str]:
    if issubclass(kind, enum.Enum):
        yield f"{_text(kind)}\n\nValues: {', '.join(f'`{member}`' for member in kind.__members__)}."
        return
    if name in _FIRST:
        yield _signature(name, kind.__init__)  # type: ignore[misc]
    yield _text(kind)
    if name == "ClientSettings":
        yield "Its fields are in the [settings](settings.md#client) and under [tuning](tuning.md#client)."
        return
    bases = [base for base in reversed(kind.__mro__) if base.__module__.startswith(_OURS)]
    fields = {key: value for base in bases for key, value in get_annotations(base).items()}
    if shown := [
        f"`{key}: {getattr(value, '__forward_arg__', value)}`" for key, value in fields.items() if key[0] != "_"
    ]:
        yield f"Fields: {', '.join(shown)}."
    members = {key: value for base in bases for key, value in vars(base).items() if key[0] != "_"}
    properties = {key: value for key, value in sorted(members.items()) if isinstance(value, property | cached_property)}
    if properties:
        yield "\n".join(
            f"- `{key}`: {' '.join(_text(value).split())}".removesuffix(": ") for key, value in properties.items()
        )
    methods = {key: value for key, value in sorted(members.items()) if inspect.isfunction(value)}
    if shared := [f"[{key}](#{described[value]})" for key, value in methods.items() if value in described]:
        yield f"It also has {', '.join(shared)}."
    for key, value in methods.items():
        if value not in described:
            described[value] = f"{name.lower()}{key}"
            yield f"### {name}.{key}"
            twin = getattr(relay_client.Client, key, None) if name == "AsyncClient" else None
            yield _signature(key, value)
            yield f"As [Client.{key}](#client{key})." if twin else _text(value)


def _function(name: str, value: Any) -> Iterator[str]:
    yield _signature(name, value)
    yield _text(value)


def _signature(name: str, function: Any) -> str:
    signature = inspect.signature(function)
    parameters = [one for one in signature.parameters.values() if one.name != "self"]
    text = str(signature.replace(parameters=parameters))
    # Annotations are strings, and the default of a sentinel would show its address.
    text = re.sub(r"(: |-> )(['\"])(.*?)\2", r"\1\3", re.sub(r"<[^<>]* at 0x\w+>", "...", text))
    return f"```python\n{'async ' * inspect.iscoroutinefunction(function)}{name}{text}\n```"


def _text(value: object) -> str:
    def as_list(match: re.Match[str]) -> str:
        entries = (" ".join(entry.split()) for entry in re.split(r"\n(?= {4}\S)", match[2]))
        items = (re.sub(r"^([\w, *]+): ", r"`\1`: ", entry) for entry in entries if entry)
        return f"{match[1]}:\n\n" + "".join(f"- {item}\n" for item in items) + "\n"

    return _SECTION.sub(as_list, _markdown(inspect.getdoc(value) or "") + "\n").strip()


def _markdown(text: str) -> str:
    return _ROLE.sub(r"`\1`", text).replace("``", "`").replace("::\n", ":\n").replace("\n:\n", "")
