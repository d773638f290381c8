"""The channel for generated stubs, which runs their calls as the client runs its own."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from ._async_transport import AsyncTransport
from ._cursors import Cursor
from ._errors import UsageError
from ._methods import method_at
from ._settings import Settings, seconds
from ._transport import Transport

Pairs = Iterable[tuple[str, str | bytes]]


class Channel:
    """Ignores the serializers that stubs pass, because the method's descriptor determines them."""

    def __init__(self, transport: Transport | AsyncTransport, settings: Settings) -> None:
        self._transport = transport
        self._settings = settings

    def unary_unary(self, path: str, **_: object) -> Callable[..., Any]:
        def call(request: Any, timeout: float | None = None, metadata: Pairs | None = None) -> Any:
            settings = self._with(metadata)
            if timeout is not None:
                settings = replace(settings, timeout=seconds("timeout", timeout), removal_timeout=timeout)
            return self._transport.unary(settings, method_at(path), request)

        return call

    def unary_stream(self, path: str, **_: object) -> Callable[..., Any]:
        def call(request: Any, timeout: float | None = None, metadata: Pairs | None = None) -> Any:
            method, request = method_at(path).prepare(request, self._settings.tenant)
            if timeout is not None:
                method = replace(method, lifetime=seconds("timeout", timeout))
            return self._transport.stream(self._with(metadata), Cursor(method, request))

        return call

    def stream_stream(self, path: str, **_: object) -> Callable[..., Any]:
        def call(request_iterator: Any, timeout: float | None = None, metadata: Pairs | None = None) -> Any:
            method = method_at(path)
            if timeout is not None:
                method = replace(method, lifetime=seconds("timeout", timeout))
            return self._transport.exchange(self._with(metadata), method, request_iterator)

        return call

    def _with(self, metadata: Pairs | None) -> Settings:
        pairs = (*self._settings.metadata, *(metadata or ()))
        if all(key != "authorization" for key, _ in pairs):
            return replace(self._settings, metadata=pairs)
        if self._settings.tls is None:
            raise UsageError("`authorization` metadata is sent over TLS only: give `ca_file`")
        # Of two credentials, a node reads the first, but OpenTelemetry's instrumentation keeps only the last.
        return replace(self._settings, metadata=pairs, credential=None)
