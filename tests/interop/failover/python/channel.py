"""A gRPC channel to a Portcullis cluster that fails over between its nodes."""

import json
import uuid

import grpc

OPTIONS = [
    # Pings detect a node that hangs, in about three seconds.
    ("grpc.keepalive_time_ms", 2000),
    ("grpc.keepalive_timeout_ms", 1000),
    ("grpc.http2.ping_timeout_ms", 1000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # A restarted node must be back in use before the next one stops. The default backoff grows to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 500),
]


def connect(target, service_config, authority=None, credentials=None):
    """Returns a channel to `dns:///name:port` or `ipv4:address:port,address:port`.

    An `ipv4:` target needs `authority`. With TLS, it must be a name in the certificate of every node.
    """
    options = [*OPTIONS, ("grpc.service_config", service_config)]
    if authority:
        options.append(("grpc.default_authority", authority))
    if credentials:
        channel = grpc.secure_channel(target, credentials, options)
    else:
        channel = grpc.insecure_channel(target, options)
    return grpc.intercept_channel(channel, IdempotencyKeys(service_config))


class IdempotencyKeys(grpc.UnaryUnaryClientInterceptor):
    """Adds a key to each write that the service config retries. Without one, a retry could apply the write twice."""

    def __init__(self, service_config):
        names = json.loads(service_config)["methodConfig"][0]["name"]
        self.retried = {f"/{name['service']}/{name['method']}" for name in names}

    def intercept_unary_unary(self, continuation, details, request):
        if details.method in self.retried and hasattr(request, "options") and not request.options.idempotency_key:
            # The caller may reuse its message for another write, which needs another key.
            keyed = type(request)()
            keyed.CopyFrom(request)
            keyed.options.idempotency_key = uuid.uuid4().hex
            request = keyed
        return continuation(details, request)
