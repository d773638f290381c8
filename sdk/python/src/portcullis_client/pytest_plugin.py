"""Fixtures that give each test its own tenant on one node. Installing the package registers them with pytest."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from ._async_client import AsyncClient
from ._client import Client
from .testing import DevNode


@pytest.fixture(scope="session")
def portcullis_node() -> Iterator[DevNode]:
    """A node of `portcullis dev`, started by the first test that needs it."""
    with DevNode() as node:
        yield node


@pytest.fixture
def portcullis_tenant(portcullis_node: DevNode) -> str:
    """The ID of this test's tenant."""
    return portcullis_node.create_tenant()


@pytest.fixture
def portcullis(portcullis_node: DevNode, portcullis_tenant: str) -> Iterator[Client]:
    """A client for this test's tenant."""
    with Client(portcullis_node.endpoint, tenant=portcullis_tenant) as client:
        yield client


@pytest.fixture
def portcullis_async(portcullis_node: DevNode, portcullis_tenant: str) -> Iterator[AsyncClient]:
    """An asynchronous client for this test's tenant."""
    client = AsyncClient(portcullis_node.endpoint, tenant=portcullis_tenant)
    yield client
    # `asyncio.run` in this thread would unset the event loop of another plugin.
    with ThreadPoolExecutor(1) as pool:
        pool.submit(asyncio.run, client.close()).result()
