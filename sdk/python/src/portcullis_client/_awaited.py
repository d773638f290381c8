"""Keeps a forgotten `await` from allowing access. An ordinary coroutine object is true."""

import functools
from collections.abc import Callable, Coroutine, Generator
from typing import Any


def must_be_awaited[**P, T](function: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    @functools.wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
        return Pending(function(*args, **kwargs))

    return wrapper


class Pending[T](Coroutine[Any, Any, T]):
    def __init__(self, inner: Coroutine[Any, Any, T]) -> None:
        self._inner = inner

    def __bool__(self) -> bool:
        self._inner.close()
        raise TypeError("the check has no result yet: `await` it")

    def __await__(self) -> Generator[Any, None, T]:
        return self._inner.__await__()

    def send(self, value: Any) -> Any:
        return self._inner.send(value)

    def throw(self, *arguments: Any) -> Any:
        return self._inner.throw(*arguments)

    def close(self) -> None:
        self._inner.close()
