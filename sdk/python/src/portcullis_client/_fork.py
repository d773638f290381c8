"""Keeps a forked process from waiting forever for gRPC's threads, which exist only in its parent.

If no call is in progress, the connections are closed before a fork, and each process opens its own. Otherwise the child
inherits state that it can neither use nor release, so every client there refuses its calls, including a new client.
"""

import ctypes
import functools
import gc
import os
import sys
import threading
from collections.abc import AsyncGenerator, Generator, Iterator
from contextlib import contextmanager
from typing import Any, Protocol
from weakref import WeakSet

import grpc

from ._errors import UsageError


class Connected(Protocol):
    def disconnect(self) -> None:
        """Releases the channels that nothing is using. The next call opens others."""


# Guards the shared state of all clients. It is held during a fork, so that a child cannot inherit it locked.
lock = threading.RLock()
transports: WeakSet[Connected] = WeakSet()
# The channels and RPCs of `grpc.aio`, which runs a thread for as long as one of them exists.
async_objects: WeakSet[Any] = WeakSet()
is_unusable = False
_calls: set[object] = set()
_was_busy = False


@contextmanager
def call() -> Iterator[None]:
    """Marks a call as in progress."""
    marker = object()
    with lock:
        _require_usable()
        _keep_grpc_running()
        _calls.add(marker)
    try:
        yield
    finally:
        _calls.discard(marker)


def stream(messages: Generator[Any]) -> Generator[Any]:
    """Marks a stream as in progress, and keeps a child from reading or cancelling that of its parent."""
    with call():
        try:
            for message in messages:
                yield message
                _require_usable()
        finally:
            # gRPC's threads are also gone once the interpreter exits, and closing would wait for them.
            if is_unusable or sys.is_finalizing():
                _leak(messages)
            else:
                messages.close()


async def async_stream(messages: AsyncGenerator[Any]) -> AsyncGenerator[Any]:
    """Like `stream`."""
    with call():
        try:
            async for message in messages:
                yield message
                _require_usable()
        finally:
            if is_unusable:
                _leak(messages)
            else:
                await messages.aclose()


def _require_usable() -> None:
    if is_unusable:
        raise UsageError(
            "gRPC cannot work in this process, which was forked during a call or a stream, or with "
            "`GRPC_ENABLE_FORK_SUPPORT` off: end all calls before the fork, or start the process with `spawn`"
        )


@functools.cache
def _keep_grpc_running() -> None:
    """Creates a channel that never connects. After the last one, gRPC shuts down in a thread, and a fork then deadlocks."""
    _leak(grpc.insecure_channel("ipv4:127.0.0.1:1"))


def _leak(value: object) -> None:
    """Keeps an object from being finalized, even when the interpreter exits."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(value))


def _before_fork() -> None:
    global _was_busy
    lock.acquire()
    _was_busy = True
    # Without this setting, which is on by default, gRPC does not restart its own threads in the child.
    is_disabled = os.environ.get("GRPC_ENABLE_FORK_SUPPORT", "").lower() in ("0", "f", "false", "n", "no")
    if _calls or is_unusable or (is_disabled and _keep_grpc_running.cache_info().currsize):
        return
    for transport in list(transports):
        transport.disconnect()
    if async_objects:
        # Finished tasks and exceptions keep them in reference cycles.
        gc.collect()
    _was_busy = bool(async_objects)


def _in_child() -> None:
    global is_unusable
    is_unusable = _was_busy
    if is_unusable:
        _leak([*transports, *async_objects])
    lock.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=lock.release, after_in_child=_in_child)
