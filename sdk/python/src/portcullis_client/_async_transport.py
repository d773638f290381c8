"""Runs calls on gRPC channels for asyncio."""

import asyncio
import inspect
import time
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Iterable
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import Any
from weakref import WeakKeyDictionary

from grpc import aio

from . import _fork
from ._cursors import Cursor
from ._errors import UnavailableError, UsageError
from ._failover import LOOKUP_SHARE, Attempt, Call
from ._failure import Failure, Headers, headers_of
from ._methods import Method
from ._node import Node
from ._security import bearer
from ._settings import Settings


class AsyncTransport:
    def __init__(self) -> None:
        # A channel works only in the event loop that created it, and test clients start a loop for each request.
        self._shared: dict[asyncio.AbstractEventLoop, WeakKeyDictionary[Node, aio.Channel]] = {}
        # Closing a channel does not end its streams.
        self._rpcs: WeakKeyDictionary[Any, asyncio.AbstractEventLoop] = WeakKeyDictionary()
        self._is_closed = False
        with _fork.lock:
            _fork.transports.add(self)

    async def close(self) -> None:
        if _fork.is_unusable:
            return
        loop = asyncio.get_running_loop()
        with _fork.lock:
            self._is_closed = True
            channels = [*self._shared.pop(loop, {}).values()]
            rpcs = [rpc for rpc, owner in self._rpcs.items() if owner is loop]
            # Those of other loops close when they are collected.
            self._shared.clear()
        for rpc in rpcs:
            rpc.cancel()
        for channel in channels:
            await channel.close(None)

    def disconnect(self) -> None:
        # A channel closes when it is collected.
        self._shared.clear()

    async def unary(self, settings: Settings, method: Method, request: Any) -> Any:
        with _fork.call():
            return await self._unary(settings, method, request)

    def stream(self, settings: Settings, cursor: Cursor) -> AsyncGenerator[Any]:
        return _fork.async_stream(self._stream(settings, cursor))

    def exchange(
        self, settings: Settings, method: Method, requests: Iterable[Any] | AsyncIterable[Any]
    ) -> AsyncGenerator[Any]:
        return _fork.async_stream(self._exchange(settings, method, requests))

    async def _unary(self, settings: Settings, method: Method, request: Any) -> Any:
        method, request = method.prepare(request, settings.tenant)
        call, payload = await _begin(settings, method, request), request.SerializeToString()
        running: dict[asyncio.Task[tuple[Any, Headers] | Failure], Attempt] = {}
        try:
            while True:
                if attempt := call.start_if_due(time.monotonic()):
                    channel = self._channel(settings, attempt.node)
                    send: Any = channel.unary_unary(method.path, None, method.response_class.FromString)
                    rpc = send(payload, timeout=attempt.timeout, metadata=attempt.metadata)
                    self._track(rpc)
                    task = asyncio.create_task(_response(rpc))
                    # A task that is cancelled before it starts would leave its RPC running.
                    task.add_done_callback(lambda _, rpc=rpc: rpc.cancel())  # type: ignore[misc]
                    running[task] = attempt
                wait = call.wait(time.monotonic())
                if not running:
                    await asyncio.sleep(wait or 0)
                    continue
                ended, _ = await asyncio.wait(running, timeout=wait, return_when=asyncio.FIRST_COMPLETED)
                for task in [task for task in running if task in ended]:
                    attempt, result = running.pop(task), task.result()
                    if not isinstance(result, Failure):
                        call.succeed(attempt, result[1], time.monotonic())
                        return result[0]
                    call.fail(attempt, result, time.monotonic())
        except UsageError as error:
            raise call.interrupted(error) from None
        finally:
            for task in running:
                task.cancel()

    async def _stream(self, settings: Settings, cursor: Cursor) -> AsyncGenerator[Any]:
        while not cursor.is_complete:
            async with AsyncExitStack() as stack:
                node, rpc, message = await self._open(settings, cursor, stack)
                if message is None:
                    message = await _read(rpc, cursor.silence_max)
                while message is not None and not isinstance(message, Failure):
                    if (result := cursor.advance(message)) is not None:
                        yield result
                    message = await _read(rpc, cursor.silence_max)
            if message is None:
                cursor.end()
            elif not cursor.is_complete:
                cursor.interrupt(message)
                settings.cluster.record_failure(node, time.monotonic())

    async def _exchange(
        self, settings: Settings, method: Method, requests: Iterable[Any] | AsyncIterable[Any]
    ) -> AsyncGenerator[Any]:
        """Streams in both directions at one node. The requests can be read only once, so nothing is repeated."""
        attempt = (await _begin(settings, method, None)).start_if_due(time.monotonic())
        assert attempt is not None
        send: Any = self._channel(settings, attempt.node).stream_stream(
            method.path, None, method.response_class.FromString
        )
        rpc = send(_payloads(method, requests, settings.tenant), timeout=method.lifetime, metadata=attempt.metadata)
        self._track(rpc)
        try:
            while (message := await _read(rpc, None)) is not None:
                if isinstance(message, Failure):
                    if message.is_transient:
                        settings.cluster.record_failure(attempt.node, time.monotonic())
                    raise message.error
                yield message
        finally:
            rpc.cancel()

    async def _open(self, settings: Settings, cursor: Cursor, stack: AsyncExitStack) -> tuple[Node, Any, Any]:
        """Waits for a node's response headers, and in a watch for its first message. `stack` ends the stream."""
        method, is_watch = cursor.method, cursor.silence_max is not None
        call = await _begin(settings, method, cursor.request)
        while True:
            await asyncio.sleep(call.wait(time.monotonic()) or 0)
            if (attempt := call.start_if_due(time.monotonic())) is None:
                continue
            async with AsyncExitStack() as opening:
                channel = self._channel(settings, attempt.node, opening if is_watch else None)
                send: Any = channel.unary_stream(method.path, None, method.response_class.FromString)
                rpc: Any = send(cursor.request.SerializeToString(), timeout=method.lifetime, metadata=attempt.metadata)
                self._track(rpc)
                opening.callback(rpc.cancel)
                try:
                    async with asyncio.timeout(attempt.timeout):
                        # A stream that fails before its headers has none, and reading it gives its error.
                        headers = headers_of(await rpc.initial_metadata())
                        first = await _read(rpc, None) if is_watch or not headers else None
                except TimeoutError:
                    first = _silence()
                if first is None and is_watch:
                    first = Failure(UnavailableError("the node ended the watch without an error status"))
                if not isinstance(first, Failure):
                    call.succeed(attempt, headers, time.monotonic())
                    stack.push_async_exit(opening.pop_all())
                    return attempt.node, rpc, first
            call.fail(attempt, first, time.monotonic())

    def _track(self, rpc: Any) -> None:
        with _fork.lock:
            self._rpcs[rpc] = asyncio.get_running_loop()
            _fork.async_objects.add(rpc)

    def _channel(self, settings: Settings, node: Node, owner: AsyncExitStack | None = None) -> aio.Channel:
        """Returns the node's channel, or a new one that `owner` closes."""
        loop = asyncio.get_running_loop()
        with _fork.lock:
            if self._is_closed:
                raise UsageError("the client is closed")
            if loop not in self._shared:
                self._shared = {other: channels for other, channels in self._shared.items() if not other.is_closed()}
                self._shared[loop] = WeakKeyDictionary()
            if owner is None and node in self._shared[loop]:
                return self._shared[loop][node]
            target, options = settings.channel_arguments(node)
            if settings.tls:
                channel = aio.secure_channel(target, settings.tls, options)
            else:
                channel = aio.insecure_channel(target, options)
            _fork.async_objects.add(channel)
            if owner is None:
                self._shared[loop][node] = channel
            else:
                owner.push_async_callback(channel.close, None)
            return channel


async def _begin(settings: Settings, method: Method, request: Any) -> Call:
    if settings.credential:
        credential = settings.credential()
        header = bearer(await credential if inspect.isawaitable(credential) else credential)
        settings = replace(settings, metadata=(*settings.metadata, ("authorization", header)))
    call = Call(settings, method, getattr(request, "tenant", settings.tenant), time.monotonic())
    settings.cluster.refresh()
    if not settings.cluster.resolved.is_set():
        await asyncio.to_thread(settings.cluster.resolved.wait, settings.timeout * LOOKUP_SHARE)
    return call


async def _response(rpc: Any) -> tuple[Any, Headers] | Failure:
    try:
        return await rpc, headers_of(await rpc.initial_metadata())
    except aio.AioRpcError as error:
        return _failure(error)
    except asyncio.CancelledError as error:
        return _cancellation(error)


async def _read(rpc: Any, timeout: float | None) -> Any:
    """Returns the next message, a `Failure`, or `None` at the end."""
    try:
        async with asyncio.timeout(timeout):
            message = await rpc.read()
    except aio.AioRpcError as error:
        return _failure(error)
    except TimeoutError:
        return _silence()
    except asyncio.CancelledError as error:
        return _cancellation(error)
    return None if message is aio.EOF else message


async def _payloads(method: Method, requests: Iterable[Any] | AsyncIterable[Any], tenant: str) -> AsyncIterator[bytes]:
    if isinstance(requests, Iterable):
        for index, request in enumerate(requests):
            yield method.encode(request, index, tenant)
        return
    index = 0
    async for request in requests:
        yield method.encode(request, index, tenant)
        index += 1


def _failure(error: Any) -> Failure:
    return Failure.parse(error.code(), error.details(), headers_of(error.initial_metadata(), error.trailing_metadata()))


def _silence() -> Failure:
    return Failure(UnavailableError("the node did not respond in time"))


def _cancellation(error: asyncio.CancelledError) -> Failure:
    """gRPC raises `CancelledError` also when the client is closed, which must not look like the end of the task."""
    task = asyncio.current_task()
    if task is None or task.cancelling():
        raise error
    return Failure(UnavailableError("the call was cancelled"))
