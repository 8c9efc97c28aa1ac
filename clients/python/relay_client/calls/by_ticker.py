"""Tells type checkers that a method's result is a ``ByTicker`` if it is given a list. Nothing changes at run time."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, Protocol, cast, overload

from relay_client.ticker_lists import ByTicker, Tickers

__all__ = ["async_by_ticker", "by_ticker"]


class _Method[**P, T](Protocol):
    @overload
    def __call__(self, ticker: str, *args: P.args, **kwargs: P.kwargs) -> T: ...
    @overload
    def __call__(self, ticker: list[str] | tuple[str, ...], *args: P.args, **kwargs: P.kwargs) -> ByTicker[T]: ...


class _AsyncMethod[**P, T](Protocol):
    @overload
    async def __call__(self, ticker: str, *args: P.args, **kwargs: P.kwargs) -> T: ...
    @overload
    async def __call__(self, ticker: list[str] | tuple[str, ...], *args: P.args, **kwargs: P.kwargs) -> ByTicker[T]: ...


def by_ticker[**P, T](method: Callable[Concatenate[Any, Tickers, P], T]) -> _Method[P, T]:
    """Mark a method that is annotated with the result for one ticker."""
    return cast("_Method[P, T]", method)


def async_by_ticker[**P, T](
    method: Callable[Concatenate[Any, Tickers, P], Coroutine[Any, Any, T]],
) -> _AsyncMethod[P, T]:
    """Like :func:`by_ticker`, for a coroutine."""
    return cast("_AsyncMethod[P, T]", method)
