"""Runs both clients under OpenTelemetry's stock instrumentation."""

import inspect
import queue
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from opentelemetry import trace
from opentelemetry.instrumentation.grpc import (
    GrpcAioInstrumentorClient,
    GrpcInstrumentorClient,
)
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from portcullis_client import RefusedError, UnavailableError
from portcullis_client.testing import DevNode
from portcullis_client.v1.authorization_pb2 import (
    LookupResourcesResponse,
    StreamCheckRequest,
)
from portcullis_client.v1.authorization_pb2_grpc import AuthorizationStub
from portcullis_client.v1.schemas_pb2 import ReadSchemaRequest, ReadSchemaResponse
from portcullis_client.v1.schemas_pb2_grpc import SchemasStub

TIMEOUT_S = 60
ANN = ("user:ann", "view", "document")
SCHEMA = "definition user {} definition document { relation viewer: user permission view = viewer }"
# The tag and the length of `parent_span_id` in an OTLP span.
PARENT_FIELD = b"\x22\x08"


class Recorder(SpanProcessor):
    def __init__(self):
        self.spans = []

    def on_start(self, span, parent_context=None):
        self.spans.append(span)


@pytest.fixture(scope="module", autouse=True)
def spans():
    recorder, provider = Recorder(), TracerProvider()
    provider.add_span_processor(recorder)
    trace.set_tracer_provider(provider)
    instrumentors = [GrpcInstrumentorClient(), GrpcAioInstrumentorClient()]
    for each in instrumentors:
        each.instrument()
    yield recorder.spans
    for each in instrumentors:
        each.uninstrument()


@pytest.fixture
def serve():
    """Starts a server with one method, whose handler takes and returns bytes."""
    servers = []

    def start(service, method, handler, credentials=None):
        handlers = grpc.method_handlers_generic_handler(service, {method: grpc.unary_unary_rpc_method_handler(handler)})
        servers.append(server := grpc.server(ThreadPoolExecutor(1), [handlers]))
        address = "127.0.0.1:0"
        port = server.add_secure_port(address, credentials) if credentials else server.add_insecure_port(address)
        server.start()
        return f"127.0.0.1:{port}"

    yield start
    for server in servers:
        server.stop(None).wait()


def first_and_abandon(client, messages):
    async def read():
        first = await anext(messages)
        await messages.aclose()
        return first

    if inspect.isasyncgen(messages):
        return client.finish(read())
    first = next(messages)
    messages.close()
    return first


def test_the_trace_of_each_kind_of_call_continues_in_the_node(serve, connect, spans, monkeypatch):
    exports = queue.SimpleQueue()
    service = "opentelemetry.proto.collector.trace.v1.TraceService"
    collector = serve(service, "Export", lambda request, _: exports.put(request) or b"")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", f"http://{collector}")
    with DevNode() as node:
        client = connect(node.endpoint, timeout=TIMEOUT_S)
        client.write_schema(SCHEMA)
        client.write_relationships(touch=["document:plan#viewer@user:ann"])
        check = StreamCheckRequest(item={"subject": "user:ann", "permission": "view", "resource": "document:plan"})
        with trace.get_tracer("test").start_as_current_span("request") as root:
            assert client.is_allowed("user:ann", "view", "document:plan")
            assert client.permitted_ids(*ANN, limit=1) == ["plan"]
            assert first_and_abandon(client, client.inner.watch()).is_checkpoint
            assert len(client.stub(AuthorizationStub).StreamCheck([check])) == 1
        calls, exported = [span for span in spans if span.parent == root.get_span_context()], b""
        for span in calls:
            while PARENT_FIELD + span.context.span_id.to_bytes(8) not in exported:
                exported += exports.get(timeout=TIMEOUT_S)
    assert [span.name.split("/")[-1] for span in calls] == ["Check", "ListResources", "WatchInParts", "StreamCheck"]
    assert root.get_span_context().trace_id.to_bytes(16) in exported


def test_an_abandoned_stream_is_cancelled(connect, fake_node):
    ended = threading.Event()

    def endless(_, context):
        context.add_callback(ended.set)
        yield LookupResourcesResponse(resources=[{"resource": "document:a"}], next_page_token="a").SerializeToString()
        ended.wait()

    client = connect(fake_node("Lookups", ListResources=endless))
    assert first_and_abandon(client, client.inner.lookup_resources(*ANN)).id == "a"
    assert ended.wait(TIMEOUT_S)


def test_a_stream_reports_its_error(client):
    with pytest.raises(RefusedError, match="veiw"):
        client.lookup_resources("user:ann", "veiw", "document")


def test_a_silent_stream_times_out(connect, fake_node):
    def silent(_, context):
        ended = threading.Event()
        if context.add_callback(ended.set):
            ended.wait()
        yield b""

    with pytest.raises(UnavailableError):
        connect(fake_node("Lookups", ListResources=silent), timeout=0.2).lookup_resources(*ANN)


def test_a_credential_in_metadata_replaces_that_of_the_client(serve, connect, tmp_path):
    def echo(_, context):
        credentials = [value for key, value in context.invocation_metadata() if key == "authorization"]
        return ReadSchemaResponse(schema=",".join(credentials)).SerializeToString()

    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    line = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*line.split(), "-keyout", key, "-out", certificate], capture_output=True, check=True)
    tls = grpc.ssl_server_credentials([(key.read_bytes(), certificate.read_bytes())])
    client = connect(serve("portcullis.v1.Schemas", "ReadSchema", echo, tls), ca_file=certificate, api_key="service")
    response = client.stub(SchemasStub).ReadSchema(ReadSchemaRequest(), metadata=[("authorization", "Bearer user")])
    assert response.schema == "Bearer user"
