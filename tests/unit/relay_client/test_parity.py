"""The blocking and the async client offer the same calls, with every parameter spelled out."""

import inspect
import typing

import pytest

from relay_client import AsyncClient, AsyncTriggers, Client, Triggers
from relay_client.checks.api import AsyncDataChecks, DataChecks


def parameters(function):
    return [
        (one.name, one.kind, one.default, one.annotation) for one in inspect.signature(function).parameters.values()
    ]


def calls(kind):
    members = ((name, value) for name, value in inspect.getmembers(kind) if name == "__init__" or name[0] != "_")
    return {name: parameters(value) if callable(value) else None for name, value in members}


@pytest.mark.parametrize(
    ("blocking", "awaited"), [(Client, AsyncClient), (Triggers, AsyncTriggers), (DataChecks, AsyncDataChecks)]
)
def test_both_have_the_same_calls_and_none_takes_arbitrary_keywords(blocking, awaited):
    assert calls(blocking) == calls(awaited)
    kinds = {kind for call in calls(blocking).values() for _, kind, *_ in call or ()}
    assert inspect.Parameter.VAR_KEYWORD not in kinds


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_the_overloads_of_history_name_all_its_options(kind):
    overloads = typing.get_overloads(kind.history)
    assert [parameters(one)[2:] for one in overloads] == [parameters(kind.history)[2:]] * 2
