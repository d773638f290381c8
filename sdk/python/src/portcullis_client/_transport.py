"""Runs calls on blocking gRPC channels."""

import queue
import time
from collections.abc import Generator, Iterable
from contextlib import ExitStack
from dataclasses import replace
from typing import Any
from weakref import WeakKeyDictionary

import grpc

from . import _fork
from ._cursors import Cursor
from ._errors import UnavailableError, UsageError
from ._failover import LOOKUP_SHARE, Attempt, Call
from ._failure import Failure, headers_of
from ._methods import Method
from ._node import Node
from ._security import bearer
from ._settings import Settings
from ._watchdog import Watchdog


class Transport:
    def __init__(self) -> None:
        self._shared: WeakKeyDictionary[Node, grpc.Channel] = WeakKeyDictionary()
        self._exclusive: set[grpc.Channel] = set()
        self._is_closed = False
        with _fork.lock:
            _fork.transports.add(self)

    def close(self) -> None:
        if _fork.is_unusable:
            return
        with _fork.lock:
            self._is_closed = True
            channels = [*self._shared.values(), *self._exclusive]
        for channel in channels:
            channel.close()

    def disconnect(self) -> None:
        while self._shared:
            self._shared.popitem()[1].close()

    def unary(self, settings: Settings, method: Method, request: Any) -> Any:
        with _fork.call():
            return self._unary(settings, method, request)

    def stream(self, settings: Settings, cursor: Cursor) -> Generator[Any]:
        return _fork.stream(self._stream(settings, cursor))

    def exchange(self, settings: Settings, method: Method, requests: Iterable[Any]) -> Generator[Any]:
        return _fork.stream(self._exchange(settings, method, requests))

    def _unary(self, settings: Settings, method: Method, request: Any) -> Any:
        method, request = method.prepare(request, settings.tenant)
        call, payload = _begin(settings, method, request), request.SerializeToString()
        ended: queue.SimpleQueue[Any] = queue.SimpleQueue()
        running: dict[Any, Attempt] = {}
        try:
            while True:
                if attempt := call.start_if_due(time.monotonic()):
                    channel = self._channel(settings, attempt.node)
                    send: Any = channel.unary_unary(method.path, None, method.response_class.FromString)
                    rpc: Any = send.future(payload, attempt.timeout, attempt.metadata)
                    running[rpc] = attempt
                    rpc.add_done_callback(ended.put)
                try:
                    rpc = ended.get(timeout=call.wait(time.monotonic()))
                except queue.Empty:
                    continue
                if rpc.code() is grpc.StatusCode.OK:
                    call.succeed(running.pop(rpc), headers_of(rpc.initial_metadata()), time.monotonic())
                    return rpc.result()
                call.fail(running.pop(rpc), _failure(rpc), time.monotonic())
        except UsageError as error:
            raise call.interrupted(error) from None
        finally:
            for rpc in running:
                rpc.cancel()

    def _stream(self, settings: Settings, cursor: Cursor) -> Generator[Any]:
        while not cursor.is_complete:
            with ExitStack() as stack:
                node, rpc, watchdog, message = self._open(settings, cursor, stack)
                try:
                    while True:
                        if message is None:
                            with watchdog.limit(cursor.silence_max):
                                message = next(rpc, None)
                        if message is None:
                            cursor.end()
                            break
                        if (result := cursor.advance(message)) is not None:
                            yield result
                        message = None
                except grpc.RpcError:
                    if cursor.is_complete:
                        return
                    failure = _failure(rpc)
                else:
                    continue
            cursor.interrupt(failure)
            settings.cluster.record_failure(node, time.monotonic())

    def _exchange(self, settings: Settings, method: Method, requests: Iterable[Any]) -> Generator[Any]:
        """Streams in both directions at one node. The requests can be read only once, so nothing is repeated."""
        attempt = _begin(settings, method, None).start_if_due(time.monotonic())
        assert attempt is not None
        send: Any = self._channel(settings, attempt.node).stream_stream(
            method.path, None, method.response_class.FromString
        )
        payloads = (method.encode(each, index, settings.tenant) for index, each in enumerate(requests))
        rpc: Any = send(payloads, method.lifetime, attempt.metadata)
        try:
            yield from rpc
        except grpc.RpcError:
            if _failure(rpc).is_transient:
                settings.cluster.record_failure(attempt.node, time.monotonic())
            raise _failure(rpc).error from None
        finally:
            rpc.cancel()

    def _open(self, settings: Settings, cursor: Cursor, stack: ExitStack) -> tuple[Node, Any, Watchdog, Any]:
        """Waits for a node's response headers, and in a watch for its first message. `stack` ends the stream."""
        method, is_watch = cursor.method, cursor.silence_max is not None
        call = _begin(settings, method, cursor.request)
        while True:
            time.sleep(call.wait(time.monotonic()) or 0)
            if (attempt := call.start_if_due(time.monotonic())) is None:
                continue
            with ExitStack() as opening:
                channel = self._channel(settings, attempt.node, opening if is_watch else None)
                rpc = _start_stream(channel, method, cursor.request.SerializeToString(), attempt)
                opening.callback(rpc.cancel)
                watchdog = opening.enter_context(Watchdog(rpc.cancel))
                try:
                    with watchdog.limit(attempt.timeout):
                        # A stream that fails before its headers has none, and `next` raises its error.
                        headers = headers_of(rpc.initial_metadata())
                        first = next(rpc, None) if is_watch or not headers else None
                except grpc.RpcError:
                    failure = _failure(rpc)
                else:
                    if first is not None or not is_watch:
                        call.succeed(attempt, headers, time.monotonic())
                        stack.push(opening.pop_all())
                        return attempt.node, rpc, watchdog, first
                    failure = Failure(UnavailableError("the node ended the watch without an error status"))
            call.fail(attempt, failure, time.monotonic())

    def _channel(self, settings: Settings, node: Node, owner: ExitStack | None = None) -> grpc.Channel:
        """Returns the node's channel, or a new one that `owner` closes."""
        with _fork.lock:
            if self._is_closed:
                raise UsageError("the client is closed")
            if owner is None and node in self._shared:
                return self._shared[node]
            target, options = settings.channel_arguments(node)
            if settings.tls:
                channel = grpc.secure_channel(target, settings.tls, options)
            else:
                channel = grpc.insecure_channel(target, options)
            if owner is None:
                self._shared[node] = channel
            else:
                self._exclusive.add(channel)
                owner.callback(self._exclusive.discard, channel)
                owner.callback(channel.close)
            return channel


def _begin(settings: Settings, method: Method, request: Any) -> Call:
    if settings.credential:
        settings = replace(settings, metadata=(*settings.metadata, ("authorization", bearer(settings.credential()))))
    call = Call(settings, method, getattr(request, "tenant", settings.tenant), time.monotonic())
    settings.cluster.refresh()
    settings.cluster.resolved.wait(settings.timeout * LOOKUP_SHARE)
    return call


def _start_stream(channel: Any, method: Method, payload: bytes, attempt: Attempt) -> Any:
    parse = method.response_class.FromString
    rpc = channel.unary_stream(method.path, None, parse)(payload, method.lifetime, attempt.metadata)
    if not isinstance(rpc, Generator):
        return rpc
    # OpenTelemetry's instrumentation hides the call in a generator, which has no headers and cannot be cancelled. That has
    # sent nothing yet. A bidirectional call sends the same bytes and is not hidden, but it costs a thread.
    return channel.stream_stream(method.path, None, parse)(iter([payload]), method.lifetime, attempt.metadata)


def _failure(rpc: Any) -> Failure:
    if rpc.cancelled():
        return Failure(UnavailableError("the node did not respond in time"))
    return Failure.parse(rpc.code(), rpc.details(), headers_of(rpc.initial_metadata(), rpc.trailing_metadata()))
