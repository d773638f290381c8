"""Fixtures that give each test its own tenant on one node. Installing the package registers them with pytest."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from ._async_client import AsyncClient
from ._client import Client
from .testing import DevNode, RunningNode


@pytest.fixture(scope="session")
def portcullis_node() -> Iterator[RunningNode]:
    """The node at `$PORTCULLIS_TEST_ENDPOINT`, or else one that the first test starts with `portcullis dev`."""
    with RunningNode.from_environment() or DevNode() as node:
        yield node


@pytest.fixture
def portcullis_tenant(portcullis_node: RunningNode) -> Iterator[str]:
    """The ID of this test's tenant."""
    tenant = portcullis_node.create_tenant()
    yield tenant
    # The test may have stopped its own node, whose data is deleted anyway.
    if not isinstance(portcullis_node, DevNode):
        portcullis_node.delete_tenant(tenant)


@pytest.fixture
def portcullis(portcullis_node: RunningNode, portcullis_tenant: str) -> Iterator[Client]:
    """A client for this test's tenant."""
    with Client(portcullis_node.endpoint, tenant=portcullis_tenant, **portcullis_node.client_options) as client:
        yield client


@pytest.fixture
def portcullis_async(portcullis_node: RunningNode, portcullis_tenant: str) -> Iterator[AsyncClient]:
    """An asynchronous client for this test's tenant."""
    client = AsyncClient(portcullis_node.endpoint, tenant=portcullis_tenant, **portcullis_node.client_options)
    yield client
    # `asyncio.run` in this thread would unset the event loop of another plugin.
    with ThreadPoolExecutor(1) as pool:
        pool.submit(asyncio.run, client.close()).result()
