"""Interprets the gRPC status of a failed attempt."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from google.protobuf.message import DecodeError
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]
from grpc import StatusCode

from . import _errors as errors

CLASSES: Mapping[StatusCode, type[errors.Error]] = {
    StatusCode.INVALID_ARGUMENT: errors.InvalidError,
    StatusCode.OUT_OF_RANGE: errors.InvalidError,
    StatusCode.UNIMPLEMENTED: errors.InvalidError,
    StatusCode.NOT_FOUND: errors.NotFoundError,
    StatusCode.ALREADY_EXISTS: errors.AlreadyExistsError,
    StatusCode.FAILED_PRECONDITION: errors.RefusedError,
    StatusCode.PERMISSION_DENIED: errors.RefusedError,
    StatusCode.UNAUTHENTICATED: errors.RefusedError,
    StatusCode.ABORTED: errors.RefusedError,
    StatusCode.RESOURCE_EXHAUSTED: errors.ResourceExhaustedError,
    StatusCode.UNAVAILABLE: errors.UnavailableError,
    StatusCode.DEADLINE_EXCEEDED: errors.UnavailableError,
    StatusCode.CANCELLED: errors.UnavailableError,
}
# gRPC also reports a broken connection with these codes. A node's own errors have a reason.
TRANSPORT_CODES = (StatusCode.UNKNOWN, StatusCode.INTERNAL, StatusCode.RESOURCE_EXHAUSTED)
# gRPC tells only in its message that a request was never sent. If the wording changes, a write is merely reported as uncertain.
CONNECT_MESSAGES = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")
UNCERTAIN_REASONS = ("", "OUTCOME_UNKNOWN", "SHARD_UNCONFIRMED", "DEADLINE_EXCEEDED", "UNEXPECTED_OUTCOME")
# gRPC gives the status of a response that is not gRPC only in its message.
HTTP_STATUS = re.compile(r"http2 header with status: (413|431)\b")
HEADERS_BYTES_MAX = 16 * 1024
# HTTP/2 counts this much for each header, besides its name and value.
HEADER_OVERHEAD_BYTES = 32

Headers = Mapping[str, str | bytes]


def headers_of(*parts: Iterable[Any] | None) -> Headers:
    return {key: value for part in parts for key, value in part or ()}


def require_small(metadata: Iterable[tuple[str, str | bytes]]) -> None:
    """Refuses headers that no node accepts. A node or a proxy might close the connection, with its other calls."""
    if sum(len(key) + len(value) + HEADER_OVERHEAD_BYTES for key, value in metadata) > HEADERS_BYTES_MAX:
        raise _headers_too_large()


@dataclass(frozen=True)
class Failure:
    error: errors.Error
    headers: Headers = field(default_factory=dict)
    is_unimplemented: bool = False

    @classmethod
    def parse(cls, code: StatusCode, message: str | None, headers: Headers) -> Self:
        info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
        details = headers.get("grpc-status-details-bin")
        try:
            for detail in status_pb2.Status.FromString(details if isinstance(details, bytes) else b"").details:
                _ = detail.Unpack(info) or detail.Unpack(retry)
        except DecodeError:
            info.Clear()
        if not info.reason and (status := HTTP_STATUS.search(message or "")):
            return cls(_headers_too_large() if status[1] == "431" else _message_too_large(), headers)
        error_class = CLASSES.get(code, errors.InternalError)
        if info.reason == "OUTCOME_UNKNOWN":
            error_class = errors.OutcomeUnknownError
        elif not info.reason and code in TRANSPORT_CODES and "larger than max" not in (message or ""):
            error_class = errors.UnavailableError
        if not message and code is StatusCode.UNIMPLEMENTED:
            message = "the endpoint does not serve this call: give a node's client address, or upgrade the node"
        delay = retry.retry_delay.ToNanoseconds() / 1e9 if retry.HasField("retry_delay") else None
        message = message or f"the endpoint answered with the gRPC status {code.name} and no message"
        return cls(error_class(message, info.reason, info.metadata, delay), headers, code is StatusCode.UNIMPLEMENTED)

    @property
    def is_mismatch(self) -> bool:
        """Whether the node refused the call because it belongs to another cluster."""
        return self.error.reason == "CLUSTER_MISMATCH"

    @property
    def is_transient(self) -> bool:
        """Whether the same request may succeed later, or at another node."""
        is_about_node = self.is_mismatch or self.error.reason in ("TOO_MANY_WATCHERS", "WATCHER_TOO_SLOW")
        return is_about_node or isinstance(self.error, errors.UnavailableError)

    @property
    def is_unsent(self) -> bool:
        return not self.error.reason and str(self.error).startswith(CONNECT_MESSAGES)

    @property
    def may_have_applied(self) -> bool:
        is_undecided = isinstance(self.error, errors.UnavailableError | errors.InternalError)
        return is_undecided and self.error.reason in UNCERTAIN_REASONS and not self.is_unsent


def _headers_too_large() -> errors.Error:
    message = (
        "the request's headers, including the token, are too large: a node accepts 16 KiB, and a proxy may accept "
        "less; use a smaller token, such as one with fewer groups"
    )
    return errors.ResourceExhaustedError(message, "HEADERS_TOO_LARGE")


def _message_too_large() -> errors.Error:
    message = (
        "the request exceeds a proxy's limit on request size, such as nginx's `client_max_body_size`, which is "
        "1 MiB by default: raise that limit, or split the call"
    )
    return errors.ResourceExhaustedError(message, "MESSAGE_TOO_LARGE")
