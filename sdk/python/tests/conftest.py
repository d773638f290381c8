import asyncio
import contextvars
import inspect
import socket
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from portcullis_client import AsyncClient, Client

pytest_plugins = ["pytester"]

SCHEMA = """
caveat before(at timestamp, end timestamp) { at < end }
definition user {}
definition document {
    relation viewer: user | user:* | user with before
    permission view = viewer
}
"""


@pytest.fixture
def documents(portcullis):
    portcullis.write_schema(SCHEMA)
    return portcullis


class Blocking:
    """Lets one test drive either client."""

    def __init__(self, inner, runner):
        self.inner, self.runner = inner, runner

    def __getattr__(self, name):
        return lambda *args, **kwargs: self.finish(getattr(self.inner, name)(*args, **kwargs))

    def stub(self, stub_class):
        return Blocking(stub_class(self.inner.channel), self.runner)

    def finish(self, result):
        async def wait():
            return [each async for each in result] if inspect.isasyncgen(result) else await result

        if inspect.isasyncgen(result) or inspect.isawaitable(result):
            return self.runner.run(wait(), context=contextvars.copy_context())
        return list(result) if inspect.isgenerator(result) else result


@pytest.fixture(params=[Client, AsyncClient])
def connect(request):
    clients = []

    def connect(*args, **kwargs):
        clients.append(Blocking(request.param(*args, **kwargs), runner))
        return clients[-1]

    with asyncio.Runner() as runner:
        yield connect
        for client in clients:
            client.close()


@pytest.fixture
def client(connect, documents, portcullis_node, portcullis_tenant):
    return connect(portcullis_node.endpoint, tenant=portcullis_tenant)


@pytest.fixture
def dead_endpoint():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{unused.getsockname()[1]}"


@pytest.fixture
def fake_node():
    """Starts servers that answer as no real node does. A handler takes and returns bytes."""
    servers = []

    def start(service, **handlers):
        def handler(function):
            is_stream = inspect.isgeneratorfunction(function)
            return (grpc.unary_stream_rpc_method_handler if is_stream else grpc.unary_unary_rpc_method_handler)(
                function
            )

        methods = {name: handler(function) for name, function in handlers.items()}
        server = grpc.server(
            ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler(f"portcullis.v1.{service}", methods)]
        )
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        servers.append(server)
        return f"127.0.0.1:{port}"

    yield start
    for server in servers:
        server.stop(None).wait()
