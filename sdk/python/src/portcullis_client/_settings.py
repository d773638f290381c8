"""The validated options of a client."""

import math
import re
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Self

import grpc

from ._cluster import Cluster
from ._errors import UsageError
from ._node import Endpoint, Node
from ._security import File, bearer, channel_credentials

Seconds = float | timedelta
Metadata = tuple[tuple[str, str | bytes], ...]

TIMEOUT_DEFAULT_S = 5.0
# A wide-area cluster recovers from one failure within 14.5 s, and one attempt may then still go to the failed node.
REMOVAL_TIMEOUT_DEFAULT_S = 20.0
TIMEOUT_MAX_S = 86_400.0
CHANNEL_OPTIONS: list[tuple[str, int | str]] = [
    # Only this library knows which calls are safe to repeat.
    ("grpc.enable_retries", 0),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.enable_http_proxy", 0),
    # Otherwise channels to one address share a connection, and an unread watch could block other calls.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.keepalive_timeout_ms", 2_000),
    ("grpc.http2.ping_timeout_ms", 2_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # A restarted node must be back in use before the next one stops. The default backoff grows to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 500),
    # Despite its name, this is the timeout for connecting.
    ("grpc.min_reconnect_backoff_ms", 2_000),
    ("grpc.max_receive_message_length", 256 << 20),
    # An error's message and details are metadata.
    ("grpc.max_metadata_size", 1 << 20),
]


@dataclass(frozen=True)
class Settings:
    cluster: Cluster
    tenant: str
    timeout: float
    removal_timeout: float
    max_decision_age: float
    tls: grpc.ChannelCredentials | None
    server_name: str | None
    credential: Callable[[], str | Awaitable[str]] | None = field(repr=False)
    metadata: Metadata = ()

    @classmethod
    def parse(
        cls,
        endpoints: str | Iterable[str],
        *,
        tenant: str | None,
        ca_file: File | None,
        server_name: str | None,
        certificate_file: File | None,
        key_file: File | None,
        api_key: str | None,
        token: Callable[[], str | Awaitable[str]] | None,
        timeout: Seconds | None,
        removal_timeout: Seconds | None,
        max_decision_age: Seconds,
    ) -> Self:
        parsed = [Endpoint.parse(text) for text in (endpoints.split(",") if isinstance(endpoints, str) else endpoints)]
        if not parsed:
            raise UsageError("there is no endpoint: give at least one `host:port`")
        secured = [api_key, token, certificate_file, key_file, server_name]
        if ca_file is None and any(option is not None for option in secured):
            raise UsageError("a credential, a certificate or a server name needs TLS: give `ca_file`")
        if server_name is not None and not re.fullmatch(r"[A-Za-z0-9_.-]+", server_name):
            raise UsageError(f"`{server_name}` is not a TLS server name: give a DNS name, without a port")
        if token is not None and (api_key is not None or not callable(token)):
            raise UsageError("give either `api_key`, which is a string, or `token`, which is a function")
        if api_key is not None:
            bearer(api_key)
        call_timeout = TIMEOUT_DEFAULT_S if timeout is None else seconds("timeout", timeout)
        if removal_timeout is None:
            removal_timeout = REMOVAL_TIMEOUT_DEFAULT_S if call_timeout == TIMEOUT_DEFAULT_S else call_timeout
        if seconds("removal_timeout", removal_timeout) < call_timeout:
            raise UsageError("`removal_timeout` must not be shorter than `timeout`")
        return cls(
            cluster=Cluster(parsed),
            tenant=unless_empty("tenant", tenant),
            timeout=call_timeout,
            removal_timeout=seconds("removal_timeout", removal_timeout),
            max_decision_age=seconds("max_decision_age", max_decision_age),
            tls=None if ca_file is None else channel_credentials(ca_file, certificate_file, key_file),
            server_name=server_name,
            credential=token if api_key is None else lambda: api_key,
        )

    def for_tenant(self, tenant: str) -> Self:
        if not tenant:
            raise UsageError("the tenant is empty: give its ID")
        return replace(self, tenant=tenant)

    def acting_for(self, subject: str) -> Self:
        if not subject or not all("!" <= character <= "~" for character in subject):
            raise UsageError(f"cannot act for `{subject}`: build the subject with `object_ref`")
        others = (pair for pair in self.metadata if pair[0] != "portcullis-as")
        return replace(self, metadata=(*others, ("portcullis-as", subject)))

    def with_purpose(self, purpose: str) -> Self:
        if purpose != "filter":
            raise UsageError(f"`{purpose}` is not a purpose: give `filter`, or leave it out")
        return replace(self, metadata=(*self.metadata, ("portcullis-purpose", purpose)))

    def channel_arguments(self, node: Node) -> tuple[str, list[tuple[str, int | str]]]:
        """Returns the target and the options of a channel."""
        address = node.address
        scheme = "dns:///" if address.is_name else "ipv6:" if ":" in address.host else "ipv4:"
        authority = self.server_name or str(node.endpoint)
        return f"{scheme}{address}", [*CHANNEL_OPTIONS, ("grpc.default_authority", authority)]


def seconds(name: str, value: Seconds) -> float:
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(number, int | float) or math.isnan(number) or not 0 < number <= TIMEOUT_MAX_S:
        raise UsageError(f"`{name}` must be a positive number of seconds or a `timedelta`, and at most a day")
    return number


def unless_empty(name: str, value: str | None) -> str:
    """Returns the field for an optional argument. An empty one would silently mean the default, such as everything."""
    if value is not None and not value:
        raise UsageError(f"`{name}` is empty: give a value, or leave it out")
    return value or ""
